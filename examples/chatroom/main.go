// Command chatroom is a chat whose rooms live in the memory of the processes that take part. Who
// watches a room gets every message once, also while the room moves to another process.
//
//	go run ./examples/chatroom a 127.0.0.1:7201 127.0.0.1:7201
//	go run ./examples/chatroom b 127.0.0.1:7202 127.0.0.1:7201
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"sort"
	"strconv"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Message is one message in a room. Later ones have higher IDs, also if the room has begun anew
// after a crash.
type Message struct {
	ID   int    `json:"id"` // microseconds since 1970, or a little more
	Text string `json:"text"`
}

// Room is the state of a room.
type Room struct{ Messages []Message }

var (
	rooms = entity.New[Room]("room")
	say   = entity.NewMethod[string, Message](rooms, "Say")
	since = entity.NewMethod[int, []Message](rooms, "Since", rpc.Idempotent()) // messages after an ID
	watch = rpc.NewStream[int, Message](rooms.Name() + ".Watch")               // the same, and those to come
)

// bells ring when a room of this process has a new message.
type bells struct {
	mu  sync.Mutex
	all map[string]chan struct{}
}

func (b *bells) of(room string) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.all[room] == nil {
		b.all[room] = make(chan struct{})
	}
	return b.all[room]
}

func (b *bells) ring(room string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if bell := b.all[room]; bell != nil {
		close(bell)
		delete(b.all, room)
	}
}

func serve(n *node.Node) {
	host, news := entity.NewHost(n), &bells{all: make(map[string]chan struct{})}
	say.Handle(host, func(ctx *entity.Context, r *Room, text *string) (*Message, error) {
		m := Message{ID: int(time.Now().UnixMicro()), Text: *text}
		if n := len(r.Messages); n > 0 {
			m.ID = max(m.ID, r.Messages[n-1].ID+1)
		}
		r.Messages = append(r.Messages, m)
		news.ring(ctx.Key())
		return &m, nil
	})
	since.Handle(host, func(_ *entity.Context, r *Room, id *int) (*[]Message, error) {
		first := sort.Search(len(r.Messages), func(i int) bool { return r.Messages[i].ID > *id })
		after := r.Messages[first:]
		return &after, nil
	})
	watch.Handle(n, func(ctx context.Context, s *rpc.ServerStream[int, Message]) error {
		last, err := s.Recv()
		if err != nil {
			return err
		}
		about, _ := rpc.InfoFrom(ctx)
		if id, err := strconv.Atoi(about.Metadata["last-event-id"]); err == nil { // a browser comes back
			last = &id
		}
		for room := about.Key(); ; {
			bell := news.of(room) // before looking, so that no message slips through
			messages, err := since.Call(ctx, n, room, last)
			if err != nil {
				return err
			}
			for _, m := range *messages {
				if err := s.Send(&m); err != nil {
					return err
				}
				last = &m.ID
			}
			select {
			case <-bell:
			case <-ctx.Done(): // the room moves, or nobody watches any more
				return ctx.Err()
			}
		}
	})
}

// resume says where to go on after a message.
func resume(last *Message) *int {
	if last == nil {
		return new(int)
	}
	return &last.ID
}

func main() {
	n, err := node.New(node.Config{Name: os.Args[1], Bind: os.Args[2], Seeds: os.Args[3:]})
	if err != nil {
		log.Fatal(err)
	}
	serve(n)
	ctx := context.Background()
	if err := n.Start(ctx); err != nil {
		log.Fatal(err)
	}
	defer n.Stop(ctx)
	go func() {
		for m, err := range watch.Follow(ctx, n, "lobby", resume) {
			if err != nil {
				log.Print(err)
				return
			}
			fmt.Println(m.Text)
		}
	}()
	for in := bufio.NewScanner(os.Stdin); in.Scan(); { // until Ctrl-D
		text := n.Name() + ": " + in.Text()
		if _, err := say.Call(ctx, n, "lobby", &text); err != nil {
			log.Print(err)
		}
	}
}
