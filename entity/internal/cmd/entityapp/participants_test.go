package entityapp

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/rpc"
)

const transactionKinds = `[{"name": "counter", "methods": [
	{"name": "Add"}, {"name": "Ask"}, {"name": "Echo"}, {"name": "Crash"}, {"name": "Get", "query": true},
	{"name": "Transact", "timeout": "1m", "participants": [{"field": "to", "kind": "counter"}]},
	{"name": "TransactQuery", "query": true, "participants": [{"field": "to", "kind": "counter"}]}]}]`

// transact sends the request's calls at once, and replies with their answers. A method also increments its state.
func (p *sdkProcess) transact(id int, text string) {
	var line struct {
		Call struct {
			Method  string
			State   int
			Request struct{ Calls []json.RawMessage }
		}
	}
	_ = json.Unmarshal([]byte(text), &line)
	calls := line.Call.Request.Calls
	answers, got := make(chan string, len(calls)), make([]string, len(calls))
	p.answers.Store(id, answers)
	for i, call := range calls {
		p.out <- fmt.Sprintf(`{"id": %d, "seq": %d, "call": %s}`, id, i+1, call)
	}
	for i := range got {
		select {
		case got[i] = <-answers:
		case <-p.ctx.Done():
			return
		}
	}
	done := `"reply": [` + strings.Join(got, ",") + "]"
	if line.Call.Method == "counter.Transact" {
		done += fmt.Sprint(`, "state": `, line.Call.State+1)
	}
	p.out <- fmt.Sprintf(`{"id": %d, "done": {%s}}`, id, done)
}

func withTransactions(t *testing.T, test func(e *entityTest, a *sdkNode)) {
	forBothStores(t, func(e *entityTest) {
		if !e.memory {
			test(e, e.startSDKWith("a", 2, strings.ReplaceAll(transactionKinds, "\n", "")))
		}
	})
}

// callJSON calls the entity "k" with a request in JSON.
func (n *sdkNode) callJSON(method, request string) string {
	body, err := jsonpack.FromJSON([]byte(request))
	n.test.must(err)
	reply, err := entity.NewMethod[[]byte, []byte](counters, method).Call(n.test.Context(), n.Node, "k", &body, rpc.Timeout(time.Minute))
	if err != nil {
		return err.Error()
	}
	text, _ := jsonpack.ToJSON(*reply)
	return string(text)
}

// transact runs a transaction of "k" with the participant "p".
func (n *sdkNode) transact(calls ...string) string {
	return n.callJSON("Transact", `{"to": "p", "calls": [`+strings.Join(calls, ",")+"]}")
}

func (n *sdkNode) counts() string { return n.call("Get", "k", "") + " " + n.call("Get", "p", "") }

func participantCall(method, request string) string {
	return fmt.Sprintf(`{"method": "counter.%s", "key": "p", "request": %q}`, method, request)
}

func TestParticipantsAreReadFromTheRequest(t *testing.T) {
	withTransactions(t, func(e *entityTest, a *sdkNode) {
		for _, request := range []string{
			`null`, `"p"`, `["to", "p"]`, `{}`, `{"To": "p"}`, `{"x": {"to": "p"}}`, `{"to": null}`, `{"to": 1}`, `{"to": {}}`,
			`{"to": ["p", null]}`, `{"to": [["p"]]}`, `{"to": "` + strings.Repeat("é", 513) + `"}`,
		} {
			e.expect(a.callJSON("Transact", request), "must hold the key of a participant")
		}
		e.expect(a.callJSON("Transact", `{"to": []}`), "[]")
		for i, to := range []string{`"é\"\n"`, `["p", "\u00e9\"\n", "p"]`} {
			e.expect(a.callJSON("Transact", `{"t\u006f": `+to+`, "calls": [{"method": "counter.Add", "key": "é\"\n"}]}`), fmt.Sprint(`"seq":1,"reply":`, i+1))
		}
		e.expect(a.counts(), "3 0")
	})
}

func TestBadCallToAParticipantFailsAlone(t *testing.T) {
	withTransactions(t, func(e *entityTest, a *sdkNode) {
		add := participantCall("Add", "")
		cases := [][2]string{
			{`{"method": "counter.Add", "key": "other"}`, "is not a participant"},
			{`{"method": "counter.Add", "key": "k"}`, "is not a participant"},
			{`{"method": "other.Add", "key": "p"}`, "has no method"},
			{`{"method": "Add", "key": "p"}`, "has no method"},
			{participantCall("Undeclared", ""), "has no method"},
			{participantCall("DeleteState", ""), "has no method"},
			{participantCall("Transact", ""), "do not nest"},
			{participantCall("Ask", `"call": `+add), "is not a participant"},
			{participantCall("Echo", `{"id": ID, "done": {"state": 7, "unknown": 1}}`), "invalid response"},
			{participantCall("Echo", `{"id": ID, "error": {"status": 402}}`), `"status":402`},
		}
		for i, c := range cases {
			e.expect(a.transact(add, c[0], add), c[1])
			e.expect(a.counts(), fmt.Sprint(i+1, 2*(i+1)))
		}
	})
}

func TestBadTransactionChangesNothing(t *testing.T) {
	withTransactions(t, func(e *entityTest, a *sdkNode) {
		add := participantCall("Add", "")
		for _, call := range []string{
			`null`, `7`, `{"key": "p"}`, `{"method": "counter.Add", "key": 1}`,
			`{"method": "counter.Add", "key": "p", "after": "1s"}`, `{"method": "counter.Add", "key": "p", "reply_to": "Add"}`,
			participantCall("Add", "1s") + strings.Repeat(","+add, 65), // exceeds the window
		} {
			e.expect(a.transact(add, call), "invalid response")
		}
		e.expect(a.call("Ask", "k", `"call": `+add), "is not a participant")
		e.expect(a.callJSON("TransactQuery", `{"to": "p", "calls": [`+add+`]}`), "is a query")
		e.expect(a.transact(add, participantCall("Crash", "")), "the app crashes in counter.Transact")
		e.expect(a.counts(), "0 0")
	})
}

func TestTransactionOfAStoppedProcessIsAppliedOnce(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		withTransactions(t, func(e *entityTest, a *sdkNode) {
			time.AfterFunc(time.Second/2, func() { a.Signal(1, signal); a.Signal(2, signal) })
			start, add := time.Now(), participantCall("Add", "")
			e.expect(a.transact(add, participantCall("Add", "1s"), add), `"seq":3,"reply":3`)
			if again := time.Since(start) > 1500*time.Millisecond; again != (signal == syscall.SIGKILL) {
				e.Errorf("%v: the handler ran again: %v", signal, again)
			}
			e.expect(a.counts(), "1 3")
		})
	}
}
