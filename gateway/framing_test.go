package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/testcluster"
)

// Requests whose end is in doubt are refused by name, and no others, however they arrive.
func TestTwoEnds(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t, 1, Config{})
		const (
			post    = "POST /v1/call/mesh.Echo?key=k HTTP/1.1\r\nHost: localhost\r\n"
			chunked = "Transfer-Encoding: chunked\r\n"
			good    = post + chunked + "\r\n2\r\n{}\r\n0\r\n\r\n"
			sized   = post + "Content-Length: 2\r\n\r\n{}"
			both    = post + "Content-Length: 2\r\n" + chunked + "\r\n2\r\n{}\r\n0\r\n\r\n"
			reverse = post + chunked + "cOnTeNt-LeNgTh: 2\r\n\r\n2\r\n{}\r\n0\r\n\r\n"
			live    = "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"
		)
		text := "\"\\n\"\r\n\r\n" + strings.Repeat(" ", 20) // no head, though it looks like the end of one
		for _, c := range []struct {
			what string
			send []string
			want []int
		}{
			{"good ones", []string{good, sized, live, good}, []int{200, 200, 200, 200}},
			{"both", []string{both}, []int{400}},
			{"the other way round", []string{reverse}, []int{400}},
			{"behind others", []string{live, good, sized, both}, []int{200, 200, 200, 400}},
			{"behind an empty line", []string{sized + "\r\n", both}, []int{200, 400}},
			{"in a value", []string{live, post + "X-A: Content-Length: 5\r\n" + chunked + "\r\n2\r\n{}\r\n0\r\n\r\n"}, []int{200, 200}},
			{"in a body", []string{fmt.Sprintf("%s%s\r\n%x\r\n%s\r\n0\r\nContent-Length: 1\r\n\r\n", post, chunked, len(text), text), good}, []int{200, 200}},
			{"for the server", []string{"OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n", live, both}, []int{200, 200, 400}},
			{"with much space", []string{strings.ReplaceAll(both, "Length: ", "Length: "+strings.Repeat(" ", 60))}, []int{400}},
			{"folded", []string{strings.ReplaceAll(both, "Length: ", "Length:\r\n ")}, []int{400}},
		} {
			all := strings.Join(c.send, "")
			for _, size := range []int{1, 7, 100, len(all)} { // of the pieces in which it arrives
				nc := l.dial()
				go func() {
					for piece := range slices.Chunk([]byte(all), size) {
						if _, err := nc.Write(piece); err != nil {
							return
						}
						time.Sleep(time.Microsecond) // so that the pieces arrive separately
					}
				}()
				in, got, last := bufio.NewReader(nc), []int{}, ""
				for range c.want {
					resp, err := http.ReadResponse(in, nil)
					if err != nil {
						t.Errorf("%s: %v", c.what, err)
						break
					}
					body, _ := io.ReadAll(resp.Body)
					got, last = append(got, resp.StatusCode), string(body)
				}
				if !slices.Equal(got, c.want) || strings.Contains(last, "its end is in doubt") != slices.Contains(c.want, 400) {
					t.Errorf("%s, %d bytes at a time: %d, %s; want %d", c.what, size, got, last, c.want)
				}
			}
		}
	})
}

// Where the gateway cannot tell where a request ends, the connection ends with it.
func TestLostFrames(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t, 1, Config{})
		both := "POST /v1/call/mesh.Echo?key=k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n"
		for _, before := range []string{
			"POST /v1/call/mesh.Echo?key=k HTTP/1.1\r\nHost: localhost\r\nContent-Length: " + strings.Repeat(" ", 60) + "2\r\n\r\n{}",
			"GET /livez HTTP/1.0\r\nHost: localhost\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n",
		} {
			for _, pause := range []bool{false, true} {
				nc := l.dial()
				in := bufio.NewReader(nc)
				_, _ = io.WriteString(nc, before)
				if !pause {
					_, _ = io.WriteString(nc, both)
				}
				resp, err := http.ReadResponse(in, nil)
				if err != nil || resp.StatusCode != 200 {
					t.Fatalf("%q: %+v, %v", before, resp, err)
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				_, _ = io.WriteString(nc, both)
				if resp, err := http.ReadResponse(in, nil); err == nil && resp.StatusCode != 400 {
					t.Errorf("%q: what follows is answered with %s", before, resp.Status)
				}
			}
		}
	})
}

// FuzzFrames checks that frames finds the same requests as net/http.
func FuzzFrames(f *testing.F) {
	f.Add("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabcGET / HTTP/1.1\r\nHost: a\r\n\r\n", 5)
	f.Add("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3;x\r\nabc\r\n0\r\nX: y\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n", 1)
	f.Fuzz(func(t *testing.T, text string, size int) {
		var all frames
		for piece := range slices.Chunk([]byte(text), max(size, 1)) {
			if all.read(piece) {
				return // net/http goes on where frames does not
			}
		}
		requests, in := int64(0), bufio.NewReader(strings.NewReader(text))
		for {
			r, err := http.ReadRequest(in)
			if err != nil {
				break
			}
			requests++
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				return
			}
			if r.ProtoMajor != 1 || r.ProtoMinor != 1 {
				return
			}
		}
		if all.requests < requests {
			t.Errorf("%q: %d requests, and net/http sees %d", text, all.requests, requests)
		}
	})
}
