//go:build process && linux

package mixed

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

const userRules = `rules:
  - role: user
    methods: [score.Add, score.Get, score.WatchEvents]
    keys: [team, game]
  - role: user
    methods: [score.Add]
    keys: [team, game]
    send: true
`

func TestStandardAndFullNodesWorkInOneCluster(t *testing.T) {
	tokens, userFlags := entityfixture.Users(t, userRules)
	c := fixture.StartCluster(t, 1, fixture.Config{
		Binary: fixture.Full.Binary(t),
		HTTP:   true,
		Store:  fixture.Builtin,
		App:    []string{"python3", entityfixture.Testdata("score.py")},
		Flags:  append([]string{"--profile", "lan", "--store-replicas", "1"}, userFlags...),
	})
	c.Config = fixture.Config{Binary: fixture.Standard.Binary(t), HTTP: true, Flags: userFlags}
	full, standard := c.Node(0), c.Add("--profile", "lan")
	c.AwaitConverged()

	checkBuilds(t, map[string]*fixture.Node{"standard": standard, "full": full})
	for _, n := range c.Nodes() {
		n.Await("call mesh.Echo --all", 0, full.Name, standard.Name)
	}
	checkEntities(user{t, standard.URL, tokens["alice"]})
	checkBlock(full, user{t, standard.URL, tokens["bob"]}, user{t, standard.URL, tokens["carol"]})
}

// checkBlock blocks bob through the full node, and kills that node.
func checkBlock(full *fixture.Node, bob, carol user) {
	const add, get = "/v1/call/score.Add?key=team", "/v1/call/score.Get?key=team"
	bob.expect(add, "1", "200 1")
	full.MustRun("user block bob")
	fixture.AwaitMatch(bob.t, "^403 .*blocked", func() string { return bob.post(get, "") })
	carol.expect(get, "", "200 1")
	full.Kill() // Now only the standard node can refuse.
	fixture.AwaitMatch(bob.t, "^403 .*blocked", func() string { return bob.post(add, "1") })
}

// checkBuilds checks that version, and members on every node, name the build of each node.
func checkBuilds(t *testing.T, byBuild map[string]*fixture.Node) {
	for build, n := range byBuild {
		if got := fixture.DecodeJSON[struct{ Build string }](t, fixture.MustExecute(t, n.Binary, "version", "-o", "json")); got.Build != build {
			t.Errorf("the version of %s names the build %q; want %q", n.Name, got.Build, build)
		}
		for _, asked := range byBuild {
			fixture.AwaitMatch(t, fmt.Sprintf(`(?m)^\W*%s .*\b%s\b`, n.Name, build), func() string { return asked.Run("members").Output() })
		}
	}
}

// checkEntities makes a call and sends a message, and follows both with a subscription and a watch.
func checkEntities(alice user) {
	t := alice.t
	events := alice.follow("/v1/entities/score/game/events")
	results := alice.follow("/v1/watch/score.Get?key=game")
	fixture.AwaitMatch(t, "event: open\n", events)
	fixture.AwaitMatch(t, `data: \{"result":0\b`, results)

	alice.expect("/v1/call/score.Add?key=game", "2", "200 2")
	fixture.AwaitMatch(t, `data: \{"result":2\b`, results)

	for range 2 { // The second message repeats the id, so it adds nothing.
		alice.expect("/v1/call/score.Add?key=game&durable=bonus&timeout=30s", "3", "200 5")
	}
	fixture.AwaitMatch(t, `data: \{"result":5\b`, results)
	fixture.AwaitMatch(t, "(?s)data: 2\n.*data: 5\n", events)
}

// user is an end user of one gateway.
type user struct {
	t     *testing.T
	url   string
	token string
}

// post returns the status and the body of the response.
func (u user) post(path, body string) string {
	return fixture.ResponseText(fixture.PostJSON(u.url+path, body, "Authorization", "Bearer "+u.token))
}

func (u user) expect(path, body, want string) {
	u.t.Helper()
	if got := u.post(path, body); got != want {
		u.t.Fatalf("POST %s: got %q; want %q", path, got, want)
	}
}

// follow opens a stream of server-sent events, and returns a function that returns all that has arrived.
func (u user) follow(path string) (received func() string) {
	file, err := os.Create(filepath.Join(u.t.TempDir(), "stream"))
	fixture.Must(u.t, err)
	ctx, reader, _ := fixture.Background(u.t)
	reader.Go(func() {
		defer file.Close()
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, u.url+path, nil) // The URL is valid.
		req.Header.Set("Authorization", "Bearer "+u.token)
		resp, err := http.DefaultClient.Do(req)
		if err == nil {
			defer resp.Body.Close()
			_, err = io.Copy(file, resp.Body)
		}
		fmt.Fprintln(file, "the stream has ended:", err)
	})
	return func() string {
		text, err := os.ReadFile(file.Name())
		fixture.Must(u.t, err)
		return string(text)
	}
}
