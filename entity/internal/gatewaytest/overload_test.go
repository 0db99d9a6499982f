package gatewaytest

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

func TestOverloadedServiceLeavesRoomOnItsSocket(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var lines []string
		for id := range testgateway.MaxOperations {
			lines = append(lines, testgateway.CallText(id+1, "cart.Hang", "{}"))
		}
		c := newSocketHarness(t, gateway.Limits{}).Greet("secret").Send(lines...)
		var refusals strings.Builder // in any order
		for range testgateway.MaxOperations / 4 {
			refusals.WriteString(c.Next() + "\n")
		}
		for id := testgateway.MaxOperations/4*3 + 1; id <= testgateway.MaxOperations; id++ {
			if want := fmt.Sprintf(`"id":%d,.*"status":429.*cart.*"retry_after_ms":1000`, id); !regexp.MustCompile(want).MatchString(refusals.String()) {
				t.Fatalf("no answer matches %s", want)
			}
		}
		c.Send(testgateway.CallText(testgateway.MaxOperations+1, "room.Say", 0)).Want(`"reply":1`)
	})
}

func TestFullMailboxRejectsAtOnceAsNotExecuted(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		kind := entity.New[int]("narrow", entity.InMemory(), entity.Mailbox(1))
		entity.NewMethod[testgateway.Item, testgateway.Item](kind, "Wait").Handle(entity.NewHost(l.Members[0]), func(_ *entity.Context, _ *int, r *testgateway.Item) (*testgateway.Item, error) {
			time.Sleep(2 * time.Second)
			return r, nil
		})
		time.Sleep(time.Second)
		url := l.URLs[0] + "/v1/call/narrow.Wait?key=k"
		var admitted sync.WaitGroup
		defer admitted.Wait()
		for range 2 { // one runs, and one fills the mailbox
			admitted.Go(func() { l.Send("POST", url, "{}") })
			time.Sleep(100 * time.Millisecond)
		}

		start := time.Now()
		a := l.Send("POST", url, "{}")
		p := testgateway.Decoded[problem](t, a)
		if p.Status != http.StatusTooManyRequests || p.Outcome != "not-executed" || p.RetryAfterMS == 0 {
			t.Fatalf("got %s", a.Text)
		}
		if took := time.Since(start); took.Milliseconds() >= p.RetryAfterMS {
			t.Errorf("a rejection with a delay of %d ms took %v", p.RetryAfterMS, took)
		}
	})
}
