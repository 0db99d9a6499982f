package durable

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/store"
)

// parse returns the transaction for words such as "put:a result:1 timer:t".
func parse(text string) store.Txn {
	txn := store.Txn{Changes: make([]store.Change, 1)}
	c := &txn.Changes[0]
	for word := range strings.FieldsSeq(text) {
		verb, arg, _ := strings.Cut(word, ":")
		id, body, _ := strings.Cut(arg, "=")
		switch verb {
		case "put":
			c.Op, c.State = store.Put, []byte(arg)
		case "delete":
			c.Op = store.Delete
		case "result":
			c.Results = append(c.Results, store.Result{Call: id})
		case "consume":
			txn.Updates = append(txn.Updates, store.Update{ID: id})
		case "cancel":
			txn.Remove = append(txn.Remove, store.MessageID{ID: id})
		case "timer":
			txn.Send = append(txn.Send, store.Message{ID: id, Timer: id, Body: []byte(body)})
		case "send":
			txn.Send = append(txn.Send, store.Message{ID: id, Body: []byte(body)})
		case "large":
			c.Results = append(c.Results, store.Result{Call: id, Value: make([]byte, 600<<10)})
		}
	}
	return txn
}

// format is the inverse of parse.
func format(txn store.Txn) string {
	c := txn.Changes[0]
	words := []string{[...]string{"check", "put:" + string(c.State), "delete"}[c.Op]}
	for _, r := range c.Results {
		words = append(words, "result:"+r.Call)
	}
	for _, u := range txn.Updates {
		words = append(words, "consume:"+u.ID)
	}
	for _, id := range txn.Remove {
		words = append(words, "cancel:"+id.ID)
	}
	for _, m := range txn.Send {
		verb := "timer:"
		if m.Timer == "" {
			verb = "send:"
		}
		words = append(words, strings.TrimSuffix(verb+m.ID+"="+string(m.Body), "="))
	}
	return strings.Join(words, " ")
}

func TestMerging(t *testing.T) {
	for _, test := range [][2]string{ // calls, and the transactions that they become
		{"put:a result:1 | check | put:b result:2", "put:b result:1 result:2"},
		{"put:a result:1 | put:b result:1", "put:a result:1 | put:b result:1"},
		{"timer:t=1 send:m=1 | timer:t=2 send:m=2", "check timer:t=2 send:m=1"},
		{"timer:t | cancel:t", "check cancel:t"},
		{"cancel:t | timer:t", "check cancel:t timer:t"},
		{"consume:t | timer:t", "check consume:t timer:t"},
		{"cancel:t | consume:t", "check cancel:t | check consume:t"},
		{"timer:t | consume:t", "check timer:t | check consume:t"},
		{"consume:t | consume:t", "check consume:t | check consume:t"},
		{"put:a timer:t send:m | delete | consume:u", "delete send:m | check consume:u"},
		{"large:1 | large:2", "check result:1 | check result:2"},
	} {
		var p pipeline[int]
		p.Load(store.Record{})
		for i, call := range strings.Split(test[0], "|") {
			p.Append(i, parse(call))
		}
		var got []string
		for ; p.Len() > 0; p.Confirm(1) {
			got = append(got, format(p.Send()))
		}
		if text := strings.Join(got, " | "); text != test[1] {
			t.Errorf("%s became %s; want %s", test[0], text, test[1])
		}
	}
}

func TestTranscript(t *testing.T) {
	var p pipeline[string]
	begin := func() string { txn := p.Send(); return fmt.Sprint(txn.Changes[0].Version, " ", format(txn)) }
	head := func() string { return fmt.Sprint(string(p.Head().State), " ", p.Head().Version != 0) }
	p.Load(store.Record{Version: 7, State: []byte("a")})
	for i, step := range []struct{ got, want string }{
		{head(), "a true"},
		{fmt.Sprint(p.Append("A", parse("put:b"))), "true"},
		{begin(), "7 put:b"},
		{fmt.Sprint(p.Append("B", parse("check"))), "false"}, // a read waits for the next round trip
		{fmt.Sprint(p.Append("C", parse("delete"))), "false"},
		{fmt.Sprint(head(), " ", p.Last(), " ", p.Len()), " false C 3"},
		{fmt.Sprint(p.Confirm(9), " ", string(p.Committed().State)), "[A] b"},
		{begin(), "9 delete"},
		{fmt.Sprint(p.Append("D", parse("put:c"))), "false"},
		{fmt.Sprint(p.Abort()), "[B C D] 2"},
		{fmt.Sprint(p.Loaded(), p.Len()), "false 0"},
	} {
		if step.got != step.want {
			t.Errorf("step %d: got %q; want %q", i, step.got, step.want)
		}
	}
}
