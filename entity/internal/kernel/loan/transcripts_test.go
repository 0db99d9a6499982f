package loan

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// replay passes each line of a transcript to apply, and compares its result with what follows "=>".
func replay(t *testing.T, file string, apply func(verb string, args []string) string) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		report, want, checked := strings.Cut(line, "=>")
		if words := strings.Fields(report); len(words) > 0 && words[0] != "#" {
			if got := apply(words[0], words[1:]); checked && got != strings.TrimSpace(want) {
				t.Errorf("%s:%d: %s=> %s; want%s", file, i+1, report, got, want)
			}
		}
	}
}

func entitiesOf(letters string) (ids []store.EntityID) {
	for _, key := range strings.TrimRight(letters, "!") {
		ids = append(ids, store.EntityID{Kind: "k", Key: string(key)})
	}
	return ids
}

func keysOf(ids []store.EntityID) (keys []string) {
	for _, id := range ids {
		keys = append(keys, id.Key)
	}
	return keys
}

func TestLoanTranscripts(t *testing.T) {
	var m machine
	var s stall
	replay(t, "testdata/loans.txt", func(verb string, args []string) string {
		switch verb {
		case "new":
			m, s = machine{}, stall{}
		case "waits":
			for d, _ := time.ParseDuration(args[2]); d > 0; d -= stallTick {
				if s.observe(entitiesOf(args[0])[0], args[1] == "loans") {
					return "busy"
				}
			}
			return "waiting"
		case "begin":
			var wanted []place
			for _, arg := range args {
				key, lender, _ := strings.Cut(arg, "@")
				wanted = append(wanted, place{lender, entitiesOf(key)[0]})
			}
			m.begin(wanted)
		case "granted":
			m.granted()
		case "busy":
			m.refused(entitiesOf(args[0])[0])
		}
		r, ok := m.next()
		if !ok {
			return "run"
		}
		text := fmt.Sprintf("%s %v", r.lender, keysOf(r.entities))
		if r.Unlimited {
			text += " unlimited"
		}
		if r.Slow {
			text += " slow"
		}
		return text
	})
}

func TestBatchTranscripts(t *testing.T) {
	var q queue
	var now time.Time
	running := map[string]*queuedBatch{}
	start := func(batches []*queuedBatch) (text string) {
		for _, g := range batches {
			var names []string
			for _, t := range g.txns {
				names = append(names, strings.Join(keysOf(t.entities), "")+strings.Repeat("!", t.rollbacks))
			}
			running[names[0]], text = g, text+" "+strings.Join(names, ",")
		}
		return strings.TrimSpace(text)
	}
	replay(t, "testdata/batches.txt", func(verb string, args []string) string {
		switch verb {
		case "add":
			return start(q.add(&Txn{entities: entitiesOf(args[0]), rollbacks: strings.Count(args[0], "!"), deadline: now.Add(5 * time.Second)}))
		case "finish":
			took, _ := time.ParseDuration(args[len(args)-1])
			now = now.Add(took)
			started, shed := q.finish(running[args[0]], nil, took, now)
			return strings.TrimSuffix(fmt.Sprint(start(started), " shed ", len(shed)), " shed 0")
		case "narrow":
			g := running[args[0]]
			return start(q.narrow(g, g.txns[:1], g.txns[1:], entitiesOf(args[1])))
		}
		q = queue{claims: map[store.EntityID][]*queuedBatch{}}
		return ""
	})
}
