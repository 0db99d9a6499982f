//go:build process && unix

package proctest

import (
	"fmt"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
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
	return append([]string{"env", "PYTHONPATH=../../../sdk/python", "/usr/bin/python3", "-B", "../../../examples/agent-sessions/" + program}, args...)
}

func TestExampleAgentSessions(t *testing.T) {
	c := startAppCluster(t, "session", agentCommand("app.py")...)
	prompts, chats := map[string][]string{}, map[string]*process{}
	chat := func(session string, urls []string, lines ...string) *process {
		command := append(agentCommand("chat.py", session, "--nodes"), urls...)
		prompts[session], chats[session] = append(prompts[session], lines...), startAppClient(t, session, strings.Join(lines, "\n"), command...)
		return chats[session]
	}
	for i, session := range keysOf(6) {
		chat(session, slices.Concat(c.urls[i%3:], c.urls[:i%3]), strings.Fields(session+" b c d e f g h i j k l")...)
	}
	for _, p := range chats {
		awaitMatch(t, "Message 2", p.log.String)
	}
	history := func(session string) []agentTurn {
		return queryApp[[]agentTurn](t, c.urls[1], "session.History", session)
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
		awaitMatch(t, `is "word`, chat(session, c.urls[2:]).log.String)
		chats[session].kill()
		if got := history(session); !slices.Equal(got, []agentTurn{{Prompt: prompt}}) {
			t.Fatalf("history during the answer: %q, want only the prompt", got)
		}
	}
	awaitMatch(t, `assistant: \(stand-in\) Message 1 is "word`, chat(resumed, c.urls).log.String)
	const idle = 6 * time.Second
	asked := time.Now()
	callApp[agentTurn](t, c.urls[0], "session.Ask", "idle", object{"prompt": "bye", "idle_seconds": idle.Seconds()})
	c.leader.kill()
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return len(history("idle")) == 0 }, func() string { return "the idle session did not expire" })
	if elapsed := time.Since(asked); elapsed < idle {
		t.Errorf("the idle session expired after %v, want at least %v", elapsed, idle)
	}
	awaitMatch(t, `word \[restarted\]`, chats[resumed].log.String)
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return history(abandoned)[0].Answer != "" }, func() string { return "no answer without a client" })
	chat(abandoned, c.urls)
	for session, p := range chats {
		want := agentHistory(prompts[session])
		for _, turn := range want {
			awaitMatch(t, `assistant: \Q`+turn.Answer+`\E\n`, p.log.String)
		}
		if status := p.waitExit(t); status != 0 {
			t.Errorf("the chat of %s exited with status %d", session, status)
		}
		if got := history(session); !slices.Equal(got, want) {
			t.Errorf("history of %s:\n%q\nwant:\n%q", session, got, want)
		}
	}
}

// askAgent starts a turn, and returns the node that runs it. The prompt must be long enough to see it running.
func askAgent(t *testing.T, c *appCluster, session, prompt string) *process {
	t.Helper()
	id := callApp[struct{ ID string }](t, c.urls[1], "session.Ask", session, object{"prompt": prompt}).ID
	name := awaitMatch(t, ".+", func() string { return queryApp[struct{ Node string }](t, c.urls[1], "turn.Status", id).Node })[0]
	return c.nodes.members[slices.IndexFunc(c.nodes.members, func(p *process) bool { return p.name == name })]
}

func TestExampleAgentApprovesStopsAndSurvivesDeploy(t *testing.T) {
	c := startAppCluster(t, "session", agentCommand("app.py")...)
	chat := func(session, input string) *process {
		return startAppClient(t, session, input, append(agentCommand("chat.py", session, "--nodes"), c.urls...)...)
	}
	awaitMatch(t, `May I email bob\?`, chat("tools", "search tea, email bob and email eve").log.String) // exits without a decision

	_, restore := signal.NotifyContext(t.Context(), syscall.SIGINT) // or the child of a background job would ignore it
	stopped := chat("stopped", strings.Repeat("word ", 2000))
	restore()
	awaitMatch(t, "word", stopped.log.String)
	_ = stopped.cmd.Process.Signal(syscall.SIGINT)
	awaitMatch(t, `word\[stopped\]\n`, stopped.log.String)

	prompt := strings.Repeat("word ", 200)
	leaving := askAgent(t, c, "deploy", prompt)
	streamed := chat("deploy", "")
	awaitMatch(t, `Message 1 is "word`, streamed.log.String)
	_ = leaving.cmd.Process.Signal(syscall.SIGTERM)
	awaitMatch(t, `is "(word ){100,}word$`, streamed.log.String) // it still streams
	// The answer directly follows the prompt, so it has not restarted.
	awaitMatch(t, `^user: `+prompt+`\nassistant: \Q`+agentHistory([]string{prompt})[0].Answer+`\E\n`, streamed.log.String)
	leaving.waitExit(t)

	awaitMatch(t, `search tea: 3 results\. email bob: sent\. email eve: denied\.\n`, chat("tools", "y\nn").log.String)
	for call, want := range map[string]int{"search tea": 1, "email bob": 1, "email eve": 0} {
		got := 0
		for _, p := range c.nodes.members {
			got += strings.Count(p.log.String(), "tool "+call)
		}
		if got != want {
			t.Errorf("%s ran %d times, want %d", call, got, want)
		}
	}
}
