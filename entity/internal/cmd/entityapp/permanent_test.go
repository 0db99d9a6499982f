package entityapp

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/rpc"
)

// An error that forbids retries makes a message a dead letter at once. So only a result that no rollout can
// make valid may cause one.
func TestUnstorableResultForbidsRetries(t *testing.T) {
	forBothStores(t, func(e *entityTest) {
		a := e.start("a")
		check := func(method, response string, permanent bool) {
			e.Helper()
			_, err := entity.NewMethod[string, []byte](counters, method).Call(e.Context(), a, "k", &response)
			if err == nil || (rpc.AsError(err).RetryAfter == rpc.NeverRetry) != permanent {
				e.Errorf("%.60s: got %.200v; want an error with permanent=%v", response, err, permanent)
			}
		}
		for members, permanent := range map[string]bool{
			`"publish": ["` + strings.Repeat("x", 256<<10) + `"]`:                             true,
			`"publish": [` + strings.Repeat("1,", 1000) + `1]`:                                true,
			`"reply": ` + strings.Repeat("[", 200) + strings.Repeat("]", 200):                 true,
			`"indexes": [{"name": "a", "value": "` + strings.Repeat("x", 600) + `"}]`:         true,
			`"timers": [{"name": "a", "method": "Add", "every": "0s"}]`:                       true,
			`"send": [{"method": "counter.Add", "key": "` + strings.Repeat("x", 9000) + `"}]`: true,
			`"timers": [{"name": "a", "method": "New", "after": "1s"}]`:                       false,
			`"send": [{"method": "new.Add", "key": "k"}]`:                                     false,
			`"new": 1`: false,
		} {
			check("Echo", "{"+members+"}", permanent)
		}
		check("Large", "", true)
		check("Stream", `{"error": {"status": 500, "detail": "no JSON", "permanent": true}}`, true)
		check("Stream", `{"error": {"status": 413}}`, true)
		check("Stream", `{"error": {"status": 500}}`, false)
	})
}
