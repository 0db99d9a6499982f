package gatewaytest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/queue"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func TestPermissionToReadStoresNothing(t *testing.T) {
	rules := []node.Rule{{Users: true, Methods: []string{"file.Get", "file.Edit"}, Keys: []string{"*"}}, {Users: true, Callers: []string{"ann"}, Send: true, Methods: fileReads, Keys: []string{"*"}}}
	runFiles(t, filesConfig{rules: rules}, func(t *testing.T, f *files) {
		eve, ann := f.signIn("eve", ""), f.signIn("ann", "")
		eve.want(403, "send: true", eve.post("file.Get", "k&durable", ""))
		eve.want(403, "send: true", eve.post("file.Edit", "k&durable", ""))
		ann.want(403, "is a query", ann.post("file.Get", "k&durable", ""))
		eve.want(400, "is a query", eve.post("file.Get", "k", "", "Idempotency-Key", "once"))
		if bytes, _ := f.stored(); bytes != 0 {
			t.Errorf("%d bytes are stored", bytes)
		}
	})
}

func TestWhatIsStoredForAUserStaysWithinTheQuota(t *testing.T) {
	large := `"` + strings.Repeat("x", 60_000) + `"`
	for name, attack := range map[string]func(eve visitor, id string) testgateway.Response{
		"replies": func(eve visitor, id string) testgateway.Response {
			return eve.post("file.Edit", "k", "60000", "Idempotency-Key", id)
		},
		"messages": func(eve visitor, id string) testgateway.Response {
			return eve.post("file.Edit", "k&durable="+id, "60000")
		},
		"inputs": func(eve visitor, id string) testgateway.Response { return eve.post("review.Start", id, large) },
		"signals": func(eve visitor, _ string) testgateway.Response {
			return eve.post("review.Signal", "0", `{"name":"comment","value":`+large+`}`)
		},
		"ordinary calls": func(eve visitor, _ string) testgateway.Response { return eve.post("file.Edit", "k", "60000") },
	} {
		t.Run(name, func(t *testing.T) {
			runFiles(t, openToUsers(), func(t *testing.T, f *files) {
				const attempts = 100
				f.put("k", "", "*")
				eve, ann := f.signIn("eve", ""), f.signIn("ann", "")
				eve.want(200, "", eve.post("review.Start", "0", `""`))
				for i := range attempts {
					attack(eve, fmt.Sprint(i))
					ann.want(200, "", ann.post("file.Edit", "k", ""))
					time.Sleep(50 * time.Millisecond)
				}
				eve.want(429, "would exceed", attack(eve, "last"))
				eve.want(200, "", eve.post("file.Get", "k", ""))
				if bytes, _ := f.stored(); bytes > len(f.Members)*filesQuota || f.usageOf("eve") < int64(bytes)*9/10 {
					t.Errorf("%d bytes are stored, and the nodes count %d", bytes, f.usageOf("eve"))
				}

				for i := range attempts {
					_ = f.review.Cancel(t.Context(), f.Members[0], fmt.Sprint(i)) // Not all exist.
				}
				time.Sleep(3 * time.Minute)
				eve.want(200, "", eve.post("review.Start", "0", `""`))
				eve.want(200, "", attack(eve, "later"))
			})
		})
	}
}

func (f *files) usageOf(user string) (bytes int64) {
	for _, result := range testgateway.Must(admin.UserUsage.Gather(f.T.Context(), f.Members[0], &admin.UserUsageRequest{User: user})) {
		for _, u := range result.Reply.Users {
			bytes += u.Bytes
		}
	}
	return bytes
}

func TestDeliveredMessageLosesItsReplyButNotItsID(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		f.put("k", "", "*")
		eve := f.signIn("eve", "")
		eve.want(412, "is not kept", eve.post("file.Edit", "k&durable=large", "500000"))
		eve.want(200, "", eve.post("file.Edit", "k&durable=small", "60000"))

		q := queue.New(f.Members[0])
		if done := testgateway.Must(q.Status(t.Context())).Done; done != 2 {
			t.Errorf("the status counts %d delivered messages", done)
		}
		for _, m := range testgateway.Must(q.List(t.Context(), queue.Query{State: queue.Done})).Messages {
			if err := q.Drop(t.Context(), m.ID); err != nil {
				t.Fatal(err)
			}
		}
		eve.want(412, "has dropped", eve.post("file.Edit", "k&durable=small", "60000"))
		time.Sleep(2 * time.Second)
		if bytes, _ := f.stored(); bytes > 10_000 || f.usageOf("eve") > 10_000 || f.runs.Load() != 2 {
			t.Errorf("%d bytes are stored and %d are counted, after %d runs", bytes, f.usageOf("eve"), f.runs.Load())
		}
	})
}

func TestBlockClosesSocketsOnAllNodes(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		f.put("k", "", "*")
		eve, ann := f.signIn("eve", ""), f.signIn("ann", "")
		idle, other := f.Greet(eve.token), ann.follow("k")
		block := func(blocked bool) {
			testgateway.Must(admin.BlockUser.Call(t.Context(), f.Members[1], &admin.UserBlock{User: "eve", Blocked: blocked}, rpc.Peer("b")))
		}

		block(true)
		idle.WantClose(401)
		eve.want(403, "blocked", eve.post("file.Get", "k", ""))
		f.put("k", "news", "*")
		other.Want("news")
		if blocked := testgateway.Must(admin.BlockedUsers.Call(t.Context(), f.Start("c"), nil, rpc.Peer("c"))); len(*blocked) != 1 {
			t.Errorf("a new member blocks %v", *blocked)
		}

		block(false)
		eve.want(200, "", eve.post("file.Get", "k", ""))
	})
}

func TestLargeRepliesCountAsSeveralCalls(t *testing.T) {
	cfg := openToUsers()
	cfg.inMemory = true
	runFiles(t, cfg, func(t *testing.T, f *files) {
		f.put("k", "", "*")
		eve := f.signIn("eve", "")
		served := 0
		for range 100 {
			if eve.post("file.Edit", "k", "1000000").StatusCode == 200 {
				served++
			}
			time.Sleep(100 * time.Millisecond)
		}
		if served < 15 || served > 25 {
			t.Errorf("a user got %d MB in ten seconds; want about 20", served)
		}
	})
}

func TestRetriesOfAMessageCountOnce(t *testing.T) {
	runFiles(t, openToUsers(), func(_ *testing.T, f *files) {
		eve := f.signIn("eve", "")
		for range 50 {
			eve.want(202, "", eve.post("file.Edit", "k&durable=once&delay=1h", "0", "Prefer", "respond-async"))
		}
	})
}

func TestMessageWhoseHandlerExceedsTheQuotaDoesNotWait(t *testing.T) {
	cfg := openToUsers()
	cfg.rules = append(cfg.rules, node.Rule{Users: true, Send: true, Methods: []string{"file.Tell"}, Keys: []string{"*"}})
	runFiles(t, cfg, func(t *testing.T, f *files) {
		f.put("k", "", "*")
		eve := f.signIn("eve", "")
		eve.want(202, "", eve.post("file.Tell", "k&durable=tell&delay=10s", `{"To":"k"}`, "Prefer", "respond-async"))
		for i := 0; eve.post("file.Edit", "k", "60000", "Idempotency-Key", fmt.Sprint(i)).StatusCode == 200; i++ {
			time.Sleep(50 * time.Millisecond)
		}
		time.Sleep(15 * time.Second)
		if status := testgateway.Must(queue.New(f.Members[0]).Status(t.Context())); status.Dead != 1 {
			t.Errorf("%+v; want a dead letter, because a message that waits for room can block its key", status)
		}
	})
}
