package callcmd

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// answerJSON is one node's reply or error in JSON output.
type answerJSON struct {
	Node      string          `json:"node"`
	Reply     json.RawMessage `json:"reply,omitempty"`
	Raw       bool            `json:"raw,omitempty"` // the reply is not msgpack, so it is base64
	Error     *cli.ErrorJSON  `json:"error,omitempty"`
	ElapsedUS int64           `json:"elapsed_us"`
}

func toJSON(a *node.ForwardAnswer) answerJSON {
	out := answerJSON{Node: a.Node, ElapsedUS: a.ElapsedUS}
	if a.Code != rpc.OK {
		out.Error = &cli.ErrorJSON{Code: a.Code.String(), Message: a.Message, NotExecuted: new(a.NotExecuted)}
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

func printAnswer(a *cli.App, answer answerJSON) error {
	if a.JSON() {
		return a.PrintJSON(answer)
	}
	var pretty bytes.Buffer
	if err := json.Indent(&pretty, answer.Reply, "", "  "); err != nil {
		return err
	}
	elapsed := time.Duration(answer.ElapsedUS) * time.Microsecond
	fmt.Fprintf(a.Stderr, "answered by %s in %s\n", answer.Node, render.Duration(elapsed))
	return a.PrintLines(pretty.String())
}

// printAnswers prints the result of a call to all nodes. It returns an error if any node failed.
func printAnswers(a *cli.App, answers []node.ForwardAnswer) error {
	all := make([]answerJSON, len(answers))
	failed, notExecuted := 0, true
	for i := range answers {
		all[i] = toJSON(&answers[i])
		notExecuted = notExecuted && rpc.NotExecuted(answers[i].Err())
		if all[i].Error != nil {
			failed++
		}
		if a.JSON() {
			continue
		}
		if err := a.PrintJSONLine(all[i]); err != nil {
			return err
		}
	}
	if a.JSON() {
		if err := a.PrintJSON(all); err != nil {
			return err
		}
	}
	if failed > 0 {
		err := cli.Failf(rpc.Unavailable, "%d of %d nodes failed; see the output for their errors", failed, len(all))
		return cli.CallFailure(err, notExecuted)
	}
	return nil
}
