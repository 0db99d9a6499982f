package entityapp

import (
	"syscall"
	"testing"
	"time"
)

func TestRowsOfACrashedProcessAreDropped(t *testing.T) {
	forBothStores(t, func(e *entityTest) {
		a := e.startSDK("a", 1)
		time.AfterFunc(time.Second/2, func() { a.Signal(1, syscall.SIGKILL) })
		e.expect(a.call("Push", "k", ""), "2") // the second process
		e.expect(a.call("Ask", "k", `"rows": {"list": "l", "op": "range"}`), `"reply":[{"key":0,"value":2}]`)
	})
}

func TestBadRowsRequestChangesNothing(t *testing.T) {
	forBothStores(t, func(e *entityTest) {
		a := e.startSDK("a", 1)
		for request, want := range map[string]string{
			`"map": "m", "op": "set", "key": "\ud800", "value": 1`: "valid Unicode",
			`"map": "m", "op": "set", "key": "\u0000", "value": 1`: "without NUL",
			`"map": "m", "op": "set", "key": "a", "bytes": "?"`:    "want base64",
			`"map": "m", "op": "set", "key": "a"`:                  "rows.bytes",
			`"map": "m", "op": "push", "value": 1`:                 "a map has get",
			`"list": "l", "op": "trim", "keep": 1.5`:               "want an integer",
			`"list": "l", "map": "m", "op": "clear"`:               "rows.map: unknown member",
			`"op": "clear"`:                                        "bad collection name",
		} {
			e.expect(a.call("Echo", "k", `{"id": ID, "seq": 1, "rows": {`+request+"}}\n"+`{"id": ID, "done": {"state": 7}}`), want)
		}
		e.expect(a.call("Echo", "k", `{"id": ID, "done": {"state": 7, "indexes": [{"name": "x", "value": {}}]}}`), "the index x has the value")
		e.expect(a.call("Ask", "k", `"rows": {"list": "l", "op": "get", "key": -1}`), `"status":400`)
		e.expect(a.call("Get", "k", ""), "0")
	})
}
