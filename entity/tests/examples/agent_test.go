//go:build process && linux

package examples

import (
	"fmt"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

type agentTurn struct{ Prompt, Answer string }

// agentHistory returns the history that the stand-in model produces for prompts.
func agentHistory(prompts []string) (history []agentTurn) {
	for i, prompt := range prompts {
		answer := fmt.Sprintf("(stand-in) Message %d is %q.", i+1, prompt)
		if i > 0 {
			answer += fmt.Sprintf(" Before that, you said %q.", prompts[i-1])
		}
		history = append(history, agentTurn{prompt, answer})
	}
	return history
}

func agentCommand(program string, args ...string) []string {
	return append([]string{"/usr/bin/python3", "-B", "../../examples/agent-sessions/" + program}, args...)
}

func TestExampleAgentSessions(t *testing.T) {
	c := startExample(t, "session", agentCommand("app.py")...)
	prompts, chats := map[string][]string{}, map[string]*fixture.Process{}
	chat := func(session string, urls []string, lines ...string) *fixture.Process {
		command := append(agentCommand("chat.py", session, "--nodes"), urls...)
		prompts[session], chats[session] = append(prompts[session], lines...), startAppClient(t, session, strings.Join(lines, "\n"), command...)
		return chats[session]
	}
	for i, session := range fixture.Keys(6) {
		chat(session, slices.Concat(c.urls[i%3:], c.urls[:i%3]), strings.Fields(session+" b c d e f g h i j k l")...)
	}
	for _, p := range chats {
		fixture.AwaitMatch(t, "Message 2", p.Log.String)
	}
	history := func(session string) []agentTurn {
		return fixture.QueryApp[[]agentTurn](t, c.urls[1], "session.History", session)
	}
	// The leader generates these answers, for ten seconds each. Both lose their clients.
	long, prompt := []string{}, strings.Repeat("word ", 200)
	for i := 0; len(long) < 2; i++ {
		if session := fmt.Sprint("long-", i); askAgent(t, c, session, prompt) == c.leader {
			long, prompts[session] = append(long, session), []string{prompt}
		}
	}
	resumed, abandoned := long[0], long[1]
	for _, session := range long {
		fixture.AwaitMatch(t, `is "word`, chat(session, c.urls[2:]).Log.String)
		chats[session].Kill()
		if got := history(session); !slices.Equal(got, []agentTurn{{Prompt: prompt}}) {
			t.Fatalf("history during the answer: %q, want only the prompt", got)
		}
	}
	fixture.AwaitMatch(t, `assistant: \(stand-in\) Message 1 is "word`, chat(resumed, c.urls).Log.String)
	const idle = 6 * time.Second
	asked := time.Now()
	fixture.CallApp[agentTurn](t, c.urls[0], "session.Ask", "idle", map[string]any{"prompt": "bye", "idle_seconds": idle.Seconds()})
	c.leader.Kill()
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return len(history("idle")) == 0 }, func() string { return "the idle session did not expire" })
	if elapsed := time.Since(asked); elapsed < idle {
		t.Errorf("the idle session expired after %v, want at least %v", elapsed, idle)
	}
	fixture.AwaitMatch(t, `word \[restarted\]`, chats[resumed].Log.String)
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return history(abandoned)[0].Answer != "" }, func() string { return "no answer without a client" })
	chat(abandoned, c.urls)
	for session, p := range chats {
		want := agentHistory(prompts[session])
		for _, turn := range want {
			fixture.AwaitMatch(t, `assistant: \Q`+turn.Answer+`\E\n`, p.Log.String)
		}
		if status := p.Wait(); status != 0 {
			t.Errorf("the chat of %s exited with status %d", session, status)
		}
		if got := history(session); !slices.Equal(got, want) {
			t.Errorf("history of %s:\n%q\nwant:\n%q", session, got, want)
		}
	}
}

// askAgent starts a turn, and returns the node that runs it. The prompt must be long enough to see it running.
func askAgent(t *testing.T, c *exampleApp, session, prompt string) *fixture.Node {
	t.Helper()
	id := fixture.CallApp[struct{ ID string }](t, c.urls[1], "session.Ask", session, map[string]any{"prompt": prompt}).ID
	name := fixture.AwaitMatch(t, ".+", func() string { return fixture.QueryApp[struct{ Node string }](t, c.urls[1], "turn.Status", id).Node })[0]
	return c.Named(name)
}

func TestExampleAgentApprovesStopsAndSurvivesDeploy(t *testing.T) {
	c := startExample(t, "session", agentCommand("app.py")...)
	chat := func(session, input string) *fixture.Process {
		return startAppClient(t, session, input, append(agentCommand("chat.py", session, "--nodes"), c.urls...)...)
	}
	fixture.AwaitMatch(t, `May I email bob\?`, chat("tools", "search tea, email bob and email eve").Log.String) // exits without a decision

	_, restore := signal.NotifyContext(t.Context(), syscall.SIGINT) // or the child of a background job would ignore it
	stopped := chat("stopped", strings.Repeat("word ", 2000))
	restore()
	fixture.AwaitMatch(t, "word", stopped.Log.String)
	stopped.Signal(syscall.SIGINT)
	fixture.AwaitMatch(t, `word\[stopped\]\n`, stopped.Log.String)

	prompt := strings.Repeat("word ", 200)
	leaving := askAgent(t, c, "deploy", prompt)
	streamed := chat("deploy", "")
	fixture.AwaitMatch(t, `Message 1 is "word`, streamed.Log.String)
	leaving.Signal(syscall.SIGTERM)
	fixture.AwaitMatch(t, `is "(word ){100,}word$`, streamed.Log.String) // it still streams
	// The answer directly follows the prompt, so it has not restarted.
	fixture.AwaitMatch(t, `^user: `+prompt+`\nassistant: \Q`+agentHistory([]string{prompt})[0].Answer+`\E\n`, streamed.Log.String)
	leaving.Wait()

	fixture.AwaitMatch(t, `search tea: 3 results\. email bob: sent\. email eve: denied\.\n`, chat("tools", "y\nn").Log.String)
	for call, want := range map[string]int{"search tea": 1, "email bob": 1, "email eve": 0} {
		got := 0
		for _, p := range c.Nodes() {
			got += strings.Count(p.Log.String(), "tool "+call)
		}
		if got != want {
			t.Errorf("%s ran %d times, want %d", call, got, want)
		}
	}
}

func TestExampleAgentPassesItsOwnTests(t *testing.T) {
	fixture.MustExecute(t, "env", "MESHNODE_BINARY="+fixture.Meshnode(t), "npm", "--prefix", entityfixture.Example(t, "agent"), "test")
}

func TestExampleAgentSessionsAreTyped(t *testing.T) {
	fixture.MustExecute(t, "env", "MYPYPATH="+fixture.Path("entity/sdk/python"), "/usr/bin/python3", "-m", "mypy", "--strict", "--cache-dir", t.TempDir(), fixture.Path("entity/examples/agent-sessions"))
}
