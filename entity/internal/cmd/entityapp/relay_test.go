package entityapp

import (
	"fmt"
	"testing"
)

func TestAppWithNewerSchemaGetsDurableStatesOnly(t *testing.T) {
	forBothStores(t, func(e *entityTest) {
		e.manifest.Store(`{"kinds": [{"name": "counter", "storage": STORAGE, "schema": NODE}]}`)
		old := e.start("1")
		e.start("2")
		e.cluster.Agree()
		var key string
		for i, owner := 0, ""; owner != "1"; i++ {
			key = fmt.Sprint(i)
			_, owner = old.TableOf("counter").Lookup(key)
		}
		e.expect(e.call(old, "Where", key, ""), "1")
		e.expect(e.call(old, "Echo", key, `{"state": 5, "schema": 2}`), "null")
		e.expect(e.call(old, "Add", key, ""), "6")
		if e.memory {
			e.expect(e.call(old, "Where", key, ""), "1")
			return
		}
		e.expect(e.call(old, "Where", key, ""), "2")
		e.kill("2") // the call waits for its restart
		e.expect(e.call(old, "Where", key, ""), "2")
	})
}
