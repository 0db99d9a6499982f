package node

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
)

// hangingStore does not return from one of its methods until it is released.
type hangingStore struct {
	asked   chan string
	stuck   string // the method that blocks
	release <-chan struct{}
}

func (m hangingStore) wait(method string) {
	if m.stuck == method {
		m.asked <- method
		<-m.release
	}
}

func (m hangingStore) Load() []KnownPeer { m.wait("Known"); return []KnownPeer{{Name: "z"}} }

func (m hangingStore) Save([]KnownPeer) error { return nil }

func (m hangingStore) String() string { m.wait("String"); return "nowhere" }

// A peer store may block forever, for example on a dead file server. Stop and Close still return,
// and so do Start and Run when their context is done.
func TestStopWithBlockedPeerStore(t *testing.T) {
	ends := map[string]func(*testing.T, *Node, context.CancelFunc){
		"Stop":    func(t *testing.T, n *Node, _ context.CancelFunc) { stopNode(t, n) },
		"Close":   func(_ *testing.T, n *Node, _ context.CancelFunc) { n.Close() },
		"context": func(_ *testing.T, _ *Node, cancel context.CancelFunc) { cancel() },
	}
	for start, begin := range map[string]func(*Node, context.Context) error{"Start": (*Node).Start, "Run": (*Node).Run} {
		for end, stop := range ends {
			for _, method := range []string{"Known", "String"} {
				t.Run(fmt.Sprintf("%s of %s in %s", end, start, method), func(t *testing.T) {
					testcluster.Run(t, func(t *testing.T) {
						l := newHarness(t)
						cfg, release := l.config("a"), make(chan struct{})
						defer close(release)
						memory := hangingStore{asked: make(chan string, 1), stuck: method, release: release}
						cfg.Join.PeerStore = memory
						n := l.build(cfg)
						ctx, cancel := context.WithCancel(t.Context())
						defer cancel()
						ended := make(chan error, 1)
						go func() { ended <- begin(n, ctx) }()
						await(t, "the question", memory.asked)
						stopped := make(chan struct{})
						go func() { defer close(stopped); stop(t, n, cancel) }()
						await(t, end, stopped)
						err := await(t, "the end of "+start, ended)
						if want := map[bool]error{true: context.Canceled, false: ErrStopped}[end == "context"]; !errors.Is(err, want) {
							t.Errorf("%s gives %v, want %v", start, err, want)
						}
						await(t, "the end", n.Done())
					})
				})
			}
		}
	}
}
