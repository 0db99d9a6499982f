package main

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// answerJSON is one node's answer in JSON output.
type answerJSON struct {
	Node      string          `json:"node"`
	Reply     json.RawMessage `json:"reply,omitempty"`
	Raw       bool            `json:"raw,omitempty"` // the reply is not msgpack, so it is base64
	Error     *errorJSON      `json:"error,omitempty"`
	ElapsedUS int64           `json:"elapsed_us"`
}

// readAnswer converts an answer for JSON output.
func readAnswer(a *node.ForwardAnswer) answerJSON {
	out := answerJSON{Node: a.Node, ElapsedUS: a.ElapsedUS}
	if a.Code != rpc.OK {
		out.Error = &errorJSON{Code: a.Code.String(), Message: a.Message, NotExecuted: new(a.NotExecuted)}
		return out
	}
	reply, err := jsonpack.ToJSON(a.Body)
	if err != nil {
		out.Raw = true
		reply = json.RawMessage(`"` + base64.StdEncoding.EncodeToString(a.Body) + `"`)
	}
	out.Reply = reply
	return out
}

func (a *app) printAnswer(answer answerJSON) error {
	if a.json() {
		return a.printJSON(answer)
	}
	var pretty bytes.Buffer
	if err := json.Indent(&pretty, answer.Reply, "", "  "); err != nil {
		return err
	}
	elapsed := time.Duration(answer.ElapsedUS) * time.Microsecond
	fmt.Fprintf(a.stderr, "answered by %s in %s\n", answer.Node, brief(elapsed))
	return a.printLines(pretty.String())
}

// printAnswers prints the answers of all nodes. The error says how many nodes failed.
func (a *app) printAnswers(answers []node.ForwardAnswer) error {
	all := make([]answerJSON, len(answers))
	failed, notExecuted := 0, true
	for i := range answers {
		all[i] = readAnswer(&answers[i])
		notExecuted = notExecuted && rpc.NotExecuted(answers[i].Err())
		if all[i].Error != nil {
			failed++
		}
		if a.json() {
			continue
		}
		if err := a.printJSONLine(all[i]); err != nil {
			return err
		}
	}
	if a.json() {
		if err := a.printJSON(all); err != nil {
			return err
		}
	}
	if failed > 0 {
		err := failf(rpc.Unavailable, "%d of %d nodes did not answer as they should; their errors are in the output", failed, len(all))
		return callFailure(err, notExecuted)
	}
	return nil
}
