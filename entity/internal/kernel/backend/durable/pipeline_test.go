package durable

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/store"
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
		var p pipeline
		p.Load(store.Record{})
		for call := range strings.SplitSeq(test[0], "|") {
			p.Append(new(pendingRun), parse(call))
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
	var p pipeline
	nameOf := map[*pendingRun]string{}
	add := func(name, effect string) string {
		call := new(pendingRun)
		nameOf[call] = name
		return fmt.Sprint(p.Append(call, parse(effect)))
	}
	names := func(calls []*pendingRun) (names []string) {
		for _, call := range calls {
			names = append(names, nameOf[call])
		}
		return names
	}
	abort := func() string { calls, sent := p.Abort(); return fmt.Sprint(names(calls), sent) }
	begin := func() string { txn := p.Send(); return fmt.Sprint(txn.Changes[0].Version, " ", format(txn)) }
	head := func() string { return fmt.Sprint(string(p.Head().State), " ", p.Head().Version != 0) }
	p.Load(store.Record{Version: 7, State: []byte("a")})
	for i, step := range []struct{ got, want string }{
		{head(), "a true"},
		{add("A", "put:b"), "true"},
		{begin(), "7 put:b"},
		{add("B", "check"), "false"}, // a read waits for the next round trip
		{add("C", "delete"), "false"},
		{fmt.Sprint(head(), " ", nameOf[p.Last()], " ", p.Len()), " false C 3"},
		{fmt.Sprint(names(p.Confirm(9)), " ", string(p.Committed().State)), "[A] b"},
		{begin(), "9 delete"},
		{add("D", "put:c"), "false"},
		{abort(), "[B C D] 2"},
		{fmt.Sprint(p.Loaded(), p.Len()), "false 0"},
	} {
		if step.got != step.want {
			t.Errorf("step %d: got %q; want %q", i, step.got, step.want)
		}
	}
}
