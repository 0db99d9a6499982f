package gatewaytest

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/node"
)

// file is the state of the app on which the tests of end users run.
type file struct {
	Title   string
	Members map[string]bool
	Folder  string // if set, the members of that file are this one's
	Edits   int
}

type fileLink struct{ To string }

// filesQuota is the entity.UserStorage of each of the two nodes.
const filesQuota = 1 << 20

// files is a cluster that serves that app. Its URLs[0] is a listener for users.
type files struct {
	*testgateway.Harness
	private string
	store   store.Store
	runs    atomic.Int64 // of the handlers, except Authorize
	asked   atomic.Int64 // the runs of Authorize

	kind    entity.Kind[file]
	set     entity.Method[file, file, struct{}] // it is internal
	edit    entity.Method[file, int, string]    // it replies with that many bytes
	say     entity.Method[file, string, struct{}]
	get     entity.Query[file, struct{}, file]
	events  entity.Events[string]
	byTitle entity.Index[string]
	review  workflow.Workflow[string, bool]
}

var (
	fileReads  = []string{"file.Get", "file.Peek", "file.WatchEvents", "file.ListStates", "file.FindStates"}
	fileWrites = []string{"file.Edit", "file.Touch", "file.Forward", "file.Set"}
)

type filesConfig struct {
	rules     []node.Rule
	authorize bool
	inMemory  bool
}

// openToUsers leaves all decisions to Authorize.
func openToUsers() filesConfig {
	return filesConfig{authorize: true, rules: []node.Rule{
		{Users: true, Send: true, Methods: append(fileReads, fileWrites...), Keys: []string{"*"}},
		{Users: true, Send: true, Methods: []string{"review.Start", "review.Signal", "review.Cancel"}, Signals: []string{"comment"}, Keys: []string{"*"}},
		{Anonymous: true, Methods: append(fileReads, "file.Say", "cart.Add"), Keys: []string{"*"}},
	}}
}

func runFiles(t *testing.T, cfg filesConfig, test func(t *testing.T, f *files)) {
	testcluster.Run(t, func(t *testing.T) {
		f := &files{Harness: testgateway.New(t, 0, gateway.Config{}), store: store.NewMemory(), review: workflow.New[string, bool]("review")}
		if cfg.inMemory {
			f.kind = entity.New[file]("file", entity.InMemory())
		} else {
			f.kind = entity.New[file]("file")
			f.byTitle = entity.NewIndex(f.kind, "title", 1, func(s *file) (string, bool) { return s.Title, true })
		}
		f.set = entity.NewMethod[file, struct{}](f.kind, "Set", entity.Internal())
		f.edit = entity.NewMethod[int, string](f.kind, "Edit")
		f.say = entity.NewMethod[string, struct{}](f.kind, "Say")
		f.get = entity.NewQuery[struct{}, file](f.kind, "Get")
		f.events = entity.NewEvents[string](f.kind)
		f.Setup = func(n *node.Node) { f.serveFiles(n, cfg) }
		f.Members = []*node.Node{f.Start("a"), f.Start("b")}
		f.Agree()

		g := gateway.New(f.Members[0], gateway.Config{Access: gateway.Access{Tokens: testgateway.Tokens(), JWT: gateway.JWT{Dev: true}}})
		f.private = f.Serve(g)
		f.URLs = []string{f.ServePublic(g)}
		test(t, f)
	})
}

func (f *files) serveFiles(n *node.Node, cfg filesConfig) {
	f.HandleCart(n)
	if err := n.SetPolicy(cfg.rules...); err != nil {
		f.T.Fatal(err)
	}
	host := entity.NewHost(n, entity.WithStore(f.store), entity.UserStorage(filesQuota), entity.Retention(2*time.Minute))
	f.set.Handle(host, func(ctx *entity.Context, s, next *file) (*struct{}, error) {
		if *s = *next; s.Title == "" {
			return nil, nil
		}
		return nil, f.events.Publish(ctx, &s.Title)
	})
	f.edit.Handle(host, func(_ *entity.Context, s *file, size *int) (*string, error) {
		f.runs.Add(1)
		s.Edits++
		return new(strings.Repeat("x", *size)), nil
	})
	f.say.Handle(host, func(ctx *entity.Context, _ *file, text *string) (*struct{}, error) {
		return nil, errors.Join(f.events.Emit(ctx, text), f.events.Publish(ctx, text))
	})
	f.get.Handle(host, func(_ *entity.Context, s *file, _ *struct{}) (*file, error) {
		f.runs.Add(1)
		return s, nil
	})
	if cfg.authorize {
		entity.NewQuery[entity.Access, bool](f.kind, "Authorize").Handle(host, func(ctx *entity.Context, s *file, a *entity.Access) (_ *bool, err error) {
			if f.asked.Add(1); s.Folder != "" {
				if s, err = f.get.Call(ctx, n, s.Folder, nil); err != nil {
					return nil, err
				}
			}
			creates := !a.Exists && a.Method == "Edit" && *a.Request.(*int) == 0
			return new(creates || s.Members[ctx.Caller().Name] || s.Members["*"] || s.Members[a.Via+"/"+a.Method]), nil
		})
	}
	if !cfg.inMemory {
		f.serveLinks(n, host)
	}
}

// serveLinks serves the methods that reach a second file, and the workflow.
func (f *files) serveLinks(n *node.Node, host *entity.Host) {
	to := entity.Participants(f.kind, "To")
	entity.NewMethod[fileLink, struct{}](f.kind, "Touch", to).Handle(host, func(ctx *entity.Context, s *file, link *fileLink) (*struct{}, error) {
		s.Edits++
		_, _ = f.edit.Call(ctx, nil, link.To, nil) // A refusal must fail the call nevertheless.
		return nil, nil
	})
	entity.NewQuery[fileLink, file](f.kind, "Peek", to).Handle(host, func(ctx *entity.Context, _ *file, link *fileLink) (*file, error) {
		return f.get.Call(ctx, nil, link.To, nil)
	})
	entity.NewMethod[fileLink, file](f.kind, "Forward").Handle(host, func(ctx *entity.Context, _ *file, link *fileLink) (*file, error) {
		return f.get.Call(ctx, n, link.To, nil, ctx.AsCaller())
	})
	entity.NewMethod[fileLink, struct{}](f.kind, "Tell").Handle(host, func(ctx *entity.Context, _ *file, link *fileLink) (*struct{}, error) {
		_, err := f.say.Send(ctx, nil, link.To, new("hello"), ctx.AsCaller())
		return nil, err
	})
	f.review.Handle(host, func(run *workflow.Run, _ string) (bool, error) {
		_, approved, err := workflow.Signal[bool](run, "approved")
		return approved, err
	}, workflow.Expire(time.Second))
}

// put sets a file, as an operator. It publishes the title unless that is empty.
func (f *files) put(key, title string, members ...string) {
	state := &file{Title: title, Members: map[string]bool{}}
	for _, name := range members {
		state.Members[name] = true
	}
	testgateway.Must(f.set.Call(f.T.Context(), f.Members[0], key, state))
}

// stored returns the size of the app's data in the store, and a text that changes with it.
func (f *files) stored() (bytes int, text string) {
	var all strings.Builder
	_ = f.store.Export(f.T.Context(), store.ExportQuery{}, func(item store.Item) error {
		switch {
		case item.Record != nil && item.Entity.Kind != "mesh.clock":
			fmt.Fprint(&all, item.Record.Version)
		case item.Row != nil:
			bytes += len(item.Row.Value)
		case item.Result != nil:
			bytes += len(item.Result.Value)
		case item.Message != nil:
			bytes += len(item.Message.Header) + len(item.Message.Body) + len(item.Message.Reply)
		}
		return nil
	})
	return bytes, fmt.Sprint(bytes, all.String())
}

// total returns the sum of a counter over the nodes.
func (f *files) total(counter string) (sum int) {
	for _, n := range f.Members {
		var text strings.Builder
		_ = n.WriteMetrics(&text)
		_, rest, _ := strings.Cut(text.String(), "\n"+counter+" ")
		var value int
		testgateway.Must(fmt.Sscan(rest, &value))
		sum += value
	}
	return sum
}

// visitor is a client of the listener for users. Without a token it is anonymous.
type visitor struct {
	*files
	token string
}

func (f *files) signIn(name, org string) visitor {
	return visitor{f, testgateway.DevToken(object{"sub": name, "app_metadata": object{"org": org}})}
}

func (v visitor) request(method, path, body string, headers ...string) testgateway.Response {
	if v.token != "" {
		headers = append(headers, "Authorization", "Bearer "+v.token)
	}
	return v.Send(method, v.URLs[0]+path, body, append(headers, "Content-Type", "application/json")...)
}

// post calls a method. rest is the key, and any further parameters.
func (v visitor) post(method, rest, body string, headers ...string) testgateway.Response {
	return v.request("POST", "/v1/call/"+method+"?key="+rest, body, headers...)
}

func (v visitor) want(status int, text string, a testgateway.Response) {
	v.T.Helper()
	if a.StatusCode != status || !strings.Contains(a.Text, text) {
		v.T.Errorf("%s: %d %.300s; want %d %s", a.Request.URL, a.StatusCode, a.Text, status, text)
	}
}

// openEvents returns the status of a subscription over HTTP.
func (v visitor) openEvents(key, query string) int {
	r := testgateway.Must(http.NewRequestWithContext(v.T.Context(), http.MethodGet, v.URLs[0]+"/v1/entities/file/"+url.PathEscape(key)+"/events"+query, nil))
	r.Header.Set("Authorization", "Bearer "+v.token)
	resp, err := v.Client.Do(r)
	if err != nil {
		v.T.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func subscribeText(key string) string {
	return fmt.Sprintf(`{"id":1,"subscribe":{"kind":"file","key":%q}}`, key)
}

func (v visitor) follow(key string) *testgateway.SocketClient {
	return v.Greet(v.token).Send(subscribeText(key)).Want(`"open"`)
}
