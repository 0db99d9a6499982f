package appproto

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"
)

const fullResponse = `{"reply": 1, "state": {"b": 1.0,  "a": 123456789012345678901234567890}, "schema": 2,
 "timers": [{"name": "expire", "after": "30m", "method": "Clear", "request": null}, {"name": "n", "cron": "@daily", "zone": "UTC", "at": null, "method": "M"}],
 "cancel_timers": ["x"], "send": [{"method": "stock.Reserve", "key": "tea", "request": 1, "after": "1s"}],
 "publish": [{"added": "tea"}, null], "delete": true}`

func TestParseResponse(t *testing.T) {
	r, err := ParseResponse([]byte(fullResponse))
	if err != nil {
		t.Fatal(err)
	}
	if want := `{"b": 1.0,  "a": 123456789012345678901234567890}`; string(r.State) != want {
		t.Errorf("the state was changed to %s", r.State)
	}
	if string(r.Reply) != "\x01" || r.Schema != 2 || !r.Delete || len(r.Publish) != 2 || r.CancelTimers[0] != "x" ||
		r.Timers[0].Duration != 30*time.Minute || r.Timers[1].When != "cron" || r.Send[0].After != time.Second {
		t.Errorf("%+v", r)
	}
	for _, empty := range []string{"", " \n", "{}", `{"timers": null, "send": [], "schema": null, "delete": null}`} {
		if r, err := ParseResponse([]byte(empty)); err != nil || r.State != nil || string(r.Reply) != "\xc0" {
			t.Errorf("%q: %+v, %v", empty, r, err)
		}
	}
}

func TestInvalidResponseNamesMember(t *testing.T) {
	timer := func(members string) string {
		return `{"timers": [{"name": "a", "method": "M", "after": "1s"}, {"name": "b", "method": "M"` + members + `}]}`
	}
	for body, want := range map[string]string{
		`{"reply":`:                                "the body: not JSON",
		`{"reply": NaN}`:                           "the body: not JSON",
		`[1]`:                                      "the body: [1]; want an object",
		`null`:                                     "the body: null; want an object",
		"{\"state\": \"\xff\"}":                    "the body: not UTF-8",
		`{"State": 1}`:                             "State: unknown member; there are reply, state, schema",
		`{"reply": 18446744073709551616}`:          "reply: number 18446744073709551616 does not fit",
		`{"reply": "\ud800"}`:                      "reply: a string has an unpaired surrogate",
		`{"schema": 0}`:                            "schema: want an integer",
		`{"schema": 1.5}`:                          "schema: want an integer",
		`{"delete": "yes"}`:                        "delete: ",
		`{"timers": {}}`:                           "timers: {}; want an array",
		`{"timers": [1]}`:                          "timers[0]: 1; want an object",
		`{"cancel_timers": [null]}`:                "cancel_timers[0]: null; want a string",
		`{"send": [{"method": "a.B"}]}`:            "send[0].key: missing",
		`{"publish": [{"a": 1, "a": 2}]}`:          "publish[0]: the name",
		timer(``):                                  "timers[1]: want one of",
		timer(`, "afer": "1s"`):                    "timers[1].afer: unknown member",
		timer(`, "after": 30`):                     "timers[1].after: 30; want a duration",
		timer(`, "after": "-1s"`):                  "timers[1].after: ",
		timer(`, "at": "tomorrow"`):                "timers[1].at: ",
		timer(`, "after": "1s", "cron": "@daily"`): "timers[1].cron: the timer has",
		timer(`, "after": "1s", "zone": "UTC"`):    "timers[1].zone: ",
		`{"publish": [` + strings.Repeat("0,", 1000) + "0]}": "publish: want at most 1000",
		`{"state": "` + strings.Repeat("x", MaxState) + `"}`: "state: 4194306 bytes",
	} {
		_, err := ParseResponse([]byte(body))
		if fault, ok := errors.AsType[*Fault](err); !ok || fault.Cause != Invalid || !strings.HasPrefix(fault.Message, want) {
			t.Errorf("%.80s: %v; want %s", body, err, want)
		}
	}
}

func TestParseLine(t *testing.T) {
	for text, want := range map[string]string{
		`{"chunk": null}`:            "",
		`{"done": {}}`:               "",
		`{"error": {"status": 409}}`: "",
		`{"error": {"status": 200}}`: "error.status: ",
		`{"error": 1}`:               "error: 1; want an object",
		`{"done": {"replay": 1}}`:    "done.replay: unknown member",
		`{"chunk": 1, "done": {}}`:   "a line: want exactly one",
		`{"token": 1}`:               "token: unknown member; there are chunk, done, error",
	} {
		line, err := ParseLine([]byte(text))
		if want == "" && (err != nil || line.Chunk == nil && line.Done == nil && line.Problem.Status != 409) || want != "" && (err == nil || !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("%s: %+v, %v; want %q", text, line, err, want)
		}
	}
}

func TestParseManifest(t *testing.T) {
	kinds, err := ParseManifest([]byte(`{"kinds": [{"name": "chat", "expire": "30m", "methods": [{"name": "Say", "timeout": "2m"}, {"name": "History"}]}]}`))
	if err != nil || kinds[0].Expire != 30*time.Minute || kinds[0].Methods[1].Name != "Say" || kinds[0].Methods[1].Timeout != 2*time.Minute {
		t.Errorf("%+v, %v", kinds, err)
	}
	kinds, err = ParseManifest([]byte(`{"kinds": [{"name": "a"}, {"name": "b", "storage": "durable"}, {"name": "c", "storage": "memory"}]}`))
	if err != nil || kinds[0].Memory || kinds[1].Memory || !kinds[2].Memory {
		t.Errorf("%+v, %v", kinds, err)
	}
	for text, want := range map[string]string{
		`{"kinds": [{"name": "a", "storage": "disk"}]}`: `kinds[0].storage: "disk"; want "durable" or "memory"`,
		`{"kinds": [{"name": "a", "storage": ""}]}`:     "kinds[0].storage: ",
		`{"kinds": [{"name": "a", "storage": true}]}`:   "kinds[0].storage: ",
		`<html>`:                                    ErrNoManifest.Error(),
		`{"status": "ok"}`:                          ErrNoManifest.Error(),
		`{"kinds": [{"name": "mesh.queue"}]}`:       "kinds[0].name: bad kind",
		`{"kinds": [{"name": "a"}, {"name": "a"}]}`: "kinds[1].name: ",
		`{"kinds": [{"name": "a", "methods": [{"name": "DeleteState"}]}]}`:        "kinds[0].methods[0].name: the method name",
		`{"kinds": [{"name": "a", "methods": [{"name": "b.c"}]}]}`:                "kinds[0].methods[0].name: bad method",
		`{"kinds": [{"name": "a", "methods": [{"name": "B", "timeout": "2h"}]}]}`: "kinds[0].methods[0].timeout: ",
	} {
		if _, err := ParseManifest([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: %v; want %s", text, err, want)
		}
	}
}

// Whatever state a response has, the next request is valid JSON.
func FuzzParse(f *testing.F) {
	f.Add([]byte(fullResponse))
	f.Add([]byte("{\"state\": [\n1]}"))
	f.Add([]byte(`{"id": 1, "seq": 2, "query": {"method": "a.B", "key": "k"}}`))
	f.Add([]byte(`{"done": {"state": [1]}}`))
	f.Add([]byte(`{"kinds": [{"name": "a", "methods": [{"name": "B"}]}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		_, _ = ParseLine(text)
		_, _ = ParseCallLine(text)
		PeekLine(text)
		_, _ = ParseManifest(text)
		if r, err := ParseResponse(text); err == nil && r.State != nil {
			if line := (&Request{State: r.State, Metadata: map[string]string{"\n": "\xff"}}).Line(1, 2); !json.Valid(line) || strings.Count(string(line), "\n") != 1 {
				t.Errorf("%s", line)
			}
			if body := (&Request{Key: "é\"", State: r.State, Request: []byte("1")}).Body(1); !json.Valid(body) {
				t.Errorf("%s", body)
			}
		}
	})
}

func TestInvalidAudienceNeverMeansEveryone(t *testing.T) {
	for _, audiences := range []string{``, `null, null`, `{"to": {}}`, `{"to": null}`, `{"to": {"user": null}}`, `{"to": {"connection": ""}}`, `{"except": {"user": ""}}`, `{"user": "a"}`} {
		if _, err := ParseResponse([]byte(`{"publish": [1], "audiences": [` + audiences + `]}`)); err == nil || !strings.HasPrefix(err.Error(), "audiences") {
			t.Errorf("%s: %v", audiences, err)
		}
	}
	if _, err := ParseManifest([]byte(`{"kinds": [{"name": "a", "methods": [{"name": "Authorize"}]}]}`)); err == nil {
		t.Error("Authorize was accepted as a method")
	}
}
