// Command chatroom is a chat whose rooms are in-memory entities. A subscriber receives every
// message of a room exactly once, even while the room moves to another process.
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

// Message is one message in a room. IDs increase, even if a crash has reset the room.
type Message struct {
	ID   int    `json:"id"` // Unix microseconds, increased if needed to be unique
	Text string `json:"text"`
}

// Room is the state of a room.
type Room struct{ Messages []Message }

var (
	rooms = entity.New[Room]("room")
	say   = entity.NewMethod[string, Message](rooms, "Say")
	since = entity.NewMethod[int, []Message](rooms, "Since", rpc.Idempotent()) // messages after an ID
	watch = rpc.NewStream[int, Message](rooms.Name() + ".Watch")               // the same, followed by new messages
)

// notifier wakes the subscribers of a room on this process when the room has a new message.
type notifier struct {
	mu  sync.Mutex
	all map[string]chan struct{}
}

func (nf *notifier) changed(room string) <-chan struct{} {
	nf.mu.Lock()
	defer nf.mu.Unlock()
	if nf.all[room] == nil {
		nf.all[room] = make(chan struct{})
	}
	return nf.all[room]
}

func (nf *notifier) notify(room string) {
	nf.mu.Lock()
	defer nf.mu.Unlock()
	if ch := nf.all[room]; ch != nil {
		close(ch)
		delete(nf.all, room)
	}
}

func serve(n *node.Node) {
	host, updates := entity.NewHost(n), &notifier{all: make(map[string]chan struct{})}
	say.Handle(host, func(ctx *entity.Context, r *Room, text *string) (*Message, error) {
		m := Message{ID: int(time.Now().UnixMicro()), Text: *text}
		if n := len(r.Messages); n > 0 {
			m.ID = max(m.ID, r.Messages[n-1].ID+1)
		}
		r.Messages = append(r.Messages, m)
		updates.notify(ctx.Key())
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
		info, _ := rpc.InfoFrom(ctx)
		if id, err := strconv.Atoi(info.Metadata["last-event-id"]); err == nil { // a browser is reconnecting
			last = &id
		}
		for room := info.Key(); ; {
			ch := updates.changed(room) // subscribe before reading, so that no message is missed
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
			case <-ch:
			case <-ctx.Done(): // the room is moving, or the subscriber disconnected
				return ctx.Err()
			}
		}
	})
}

// resume returns the request that resumes a subscription after the last message received.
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
