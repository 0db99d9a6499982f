package loss

import (
	"bytes"
	"strings"
	"testing"
)

// answers are the probes of a period that a peer answers, by the peer's letter in a transcript.
var answers = map[byte]uint32{
	'c': 0xffffffff, // clean
	'l': 0x33333333, // lossy
	'h': 0x11111111, // heavily lossy
	'q': 0x33333333, // lossy, and late because of a queue
	'p': 0x000ff000, // partitioned twice
	's': 0,          // silent
}

var reports = map[string]Report{"+": CleanLinks, "-": LossyLinks}

// runPeriod runs a period such as "l+ l- c": a letter of answers for each peer, and its report. A leading ! stalls the process.
func runPeriod(d *Detector, period string) {
	period, stalls := strings.CutPrefix(period, "!")
	links := strings.Fields(period)
	names := []string{"a", "b", "c", "d", "e"}[:len(links)]
	d.Begin(names)
	var sent []Message
	for tick := range TicksPerPeriod {
		elapsed := TickInterval
		if stalls && tick == 5 {
			elapsed *= 10
		}
		probe, _ := d.Tick(elapsed)
		sent = append(sent, probe)
		for i, link := range links {
			if probe = sent[tick]; link[0] == 'q' {
				probe = sent[max(tick-lateTicks, 0)]
			}
			if answers[link[0]]&(1<<probe.Index) != 0 {
				d.Record(Message{Type: Answer, Period: probe.Period, Index: probe.Index, Report: reports[link[1:]], From: names[i]})
			}
		}
	}
	d.End()
}

func TestTranscripts(t *testing.T) {
	type step struct {
		times   int
		period  string
		percent int // after each of them
	}
	for name, steps := range map[string][]step{
		"own loss, and its repair": {{3, "l+ l+", 0}, {2, "l+ l+", 50}, {1, "h h", 75}, {3, "c c", 75}, {1, "h h", 75}, {3, "c c", 75}, {1, "c c", 0}},
		"silence after a verdict":  {{3, "l+ l+", 0}, {1, "l+ l+", 50}, {silentPeriods - 1, "s s", 50}, {1, "s s", 0}},
		"loss that spreads":        {{3, "l+ l+", 0}, {1, "l+ l+", 50}, {3, "l- l-", 50}, {9, "l- l-", 0}},
		"two lossy members":        {{3, "l l l l l", 0}, {1, "l+ l+ l+ l+ l-", 50}},
		"silent peers beside it":   {{3, "l l s s s", 0}, {1, "l+ l+ s s s", 50}},
		"interrupted loss":         {{3, "l+ l+", 0}, {1, "c+ c+", 0}, {3, "l+ l+", 0}},
		"missing reports":          {{9, "l+ l l", 0}},
		"loss everywhere":          {{3, "l+ l+ l+", 0}, {9, "l- l- l-", 0}},
		"loss in many places":      {{9, "l+ l+ l- l- l-", 0}},
		"one bad link":             {{9, "l+ c+", 0}, {9, "l+ s", 0}},
		"a minority of bad links":  {{9, "l+ l+ c+ c+", 0}},
		"partitions":               {{9, "s s s", 0}, {9, "p+ p+ p+", 0}},
		"overload":                 {{9, "!l+ l+", 0}, {9, "q+ q+", 0}},
	} {
		var d Detector
		for i, s := range steps {
			for range s.times {
				if runPeriod(&d, s.period); d.Percent() != s.percent {
					t.Errorf("%s: %d%% after step %d, %v", name, d.Percent(), i+1, s)
				}
			}
		}
	}
}

func TestReportOmitsTheMemberThatAsks(t *testing.T) {
	clean, lossy := answers['c'], answers['l']
	period := []link{{peer: "a", answered: lossy}, {peer: "b", answered: clean}}
	for _, c := range []struct {
		history [][]link
		asker   string
		want    Report
	}{
		{[][]link{period, period}, "a", CleanLinks},
		{[][]link{period, period}, "b", LossyLinks},
		{[][]link{period}, "a", NoReport},
		{[][]link{period, period[:1]}, "a", NoReport},
	} {
		d := Detector{history: c.history}
		if got := d.Answer(Message{Type: ProbeForReport, From: c.asker}).Report; got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestMessageFormat(t *testing.T) {
	if got := (Message{Answer, 258, 31, CleanLinks, 6, "a"}).Encode(); string(got) != "\x03\x00\x00\x01\x02\x1f\x01\x00\x00\x00\x06a" {
		t.Errorf("got %x", got)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(Message{Type: Answer, Period: 1, From: "a"}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, ok := Decode(b); ok && !bytes.Equal(m.Encode(), b) {
			t.Errorf("%x became %+v", b, m)
		}
	})
}
