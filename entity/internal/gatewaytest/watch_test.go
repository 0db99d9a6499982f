package gatewaytest

import (
	"bufio"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

func watchText(id int, method, key, request string) string {
	return fmt.Sprintf(`{"id":%d,"watch":{"method":%q,"key":%q,"request":%s}}`, id, method, key, request)
}

// openWatch returns the status of a watch over HTTP, or of its first update, and that update.
func (v visitor) openWatch(method, key, request string) (status int, update string) {
	query := url.Values{"key": {key}, "request": {request}}
	r := testgateway.Must(http.NewRequestWithContext(v.T.Context(), http.MethodGet, v.URLs[0]+"/v1/watch/"+method+"?"+query.Encode(), nil))
	r.Header.Set("Authorization", "Bearer "+v.token)
	resp, err := v.Client.Do(r)
	if err != nil {
		v.T.Fatal(err)
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); resp.StatusCode == http.StatusOK && lines.Scan(); {
		if update, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
			return v.statusOf(update), update
		}
	}
	return resp.StatusCode, ""
}

// soon fails unless f ends before a periodic check could have helped.
func soon(t *testing.T, f func()) {
	t.Helper()
	began := time.Now()
	if f(); time.Since(began) > 250*time.Millisecond {
		t.Errorf("it took %v", time.Since(began))
	}
}

func TestWatchFollowsEditsAndAccess(t *testing.T) {
	for _, inMemory := range []bool{false, true} {
		cfg := openToUsers()
		cfg.inMemory = inMemory
		runFiles(t, cfg, func(t *testing.T, f *files) {
			f.put(guarded, "one", "ann")
			ann := f.Greet(f.signIn("ann", "acme").token).Send(watchText(1, "file.Get", guarded, "{}")).Want(`"one"`)
			rob := f.Greet(f.signIn("rob", "acme").token).Send(watchText(1, "file.Get", guarded, "{}")).Want(`"update":{"error".*403`)
			soon(t, func() {
				f.put(guarded, "two", "ann", "rob")
				ann.Want(`"two"`)
				rob.Want(`"two"`)
				f.put(guarded, "secret", "rob")
				ann.Want(`"error".*403`)
				rob.Want(`"secret"`).Send(`{"id":1,"sync":7}`).Want(`"synced":7`)
			})
			rob.Send(watchText(2, "file.Edit", guarded, "1")).Want(`400.*only queries`)
		})
	}
}

func TestViewersOfTwoGatewaysShareOneRunPerEdit(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		f.put(guarded, "v0", "*")
		gateways := []string{f.URLs[0], f.private}
		var viewers []*testgateway.SocketClient
		for i := range 20 {
			f.URLs[0] = gateways[i%2]
			viewers = append(viewers, f.Greet(f.signIn(fmt.Sprint("user", i), "acme").token).Send(watchText(1, "file.Get", guarded, "{}")).Want("v0"))
		}
		time.Sleep(time.Second)
		before := f.runs.Load()
		for _, title := range []string{"v1", "v2", "v3"} {
			f.put(guarded, title, "*")
			for _, v := range viewers {
				v.Want(title)
			}
		}
		if time.Sleep(12 * time.Second); f.runs.Load()-before != 3 {
			t.Errorf("three edits and two checks have run the query %d times", f.runs.Load()-before)
		}
	})
}

func TestWatchedPageVisitsOnlyWhatHasChanged(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		for i := range 10 {
			f.put(fmt.Sprint("acme/", i), "todo", "ann")
		}
		f.put("acme/hidden", "todo", "rob")
		const filter = `{"index":"title","equals":"todo","query":"Get"}`
		ann := f.Greet(f.signIn("ann", "acme").token).Send(watchText(1, "file.FindStates", "", filter))
		wantMatches := func(count int) {
			t.Helper()
			soon(t, func() {
				if page := ann.Next(); strings.Count(page, `"key"`) != count {
					t.Errorf("got %s, want %d matches", page, count)
				}
			})
		}
		wantMatches(10)
		f.put("acme/new", "todo", "ann")
		wantMatches(11)
		f.put("acme/hidden", "todo", "ann")
		wantMatches(12)
		f.put("acme/0", "done", "ann")
		wantMatches(11)
		if time.Sleep(12 * time.Second); f.runs.Load() != 12 {
			t.Errorf("the query has run %d times for 12 matches", f.runs.Load())
		}
	})
}

func TestWatchesHaveTheirOwnQuota(t *testing.T) {
	runFiles(t, openToUsers(), func(_ *testing.T, f *files) {
		f.put(guarded, "one", "ann")
		ann := f.Greet(f.signIn("ann", "acme").token)
		for first := 1; first <= 4096; first += 256 {
			for id := first; id < first+256; id++ {
				ann.Send(watchText(id, "file.Get", guarded, fmt.Sprintf(`{"distinct":%d}`, id)))
			}
			for range 256 {
				ann.Want(`"one"`)
			}
		}
		ann.Send(watchText(5000, "file.Get", guarded, "{}")).Want(`"id":5000,"error".*429.*watches`)
		ann.Send(fmt.Sprintf(`{"id":5001,"call":{"method":"file.Get","key":%q}}`, guarded)).Want(`"id":5001,"reply"`)
	})
}
