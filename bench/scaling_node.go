package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/internal/simulation/simnet"
	"github.com/meshnode/meshnode/internal/simulation/simtime"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
)

// nodeRow is one real node's resource usage in a cluster of a given size. The node learns of the
// other members in one push/pull. They are fake: one responder answers the probes for all of them.
type nodeRow struct {
	Members   int     `json:"members"`
	Bytes     float64 `json:"bytes"`      // heap, after the join broadcasts have drained
	SyncBytes float64 `json:"sync_bytes"` // size of its answer to a push/pull
	SyncS     float64 `json:"sync_s"`     // duration of a push/pull with a peer that has the same members
	ChangeS   float64 `json:"change_s"`   // processor time for the loss of one member, including the new table
}

// fakeCluster is one real node plus fake members that share one address.
type fakeCluster struct {
	n       *node.Node
	host    *simnet.Host  // runs the real node
	outside *simnet.Stack // runs the fake members
	packets net.PacketConn
}

const (
	crowdPort    = ":7101"
	crowdTimeout = time.Minute
	gossipLabel  = 244 // type byte that precedes the name of the cluster in packets and streams
	pingType     = 0
	ackType      = 2
	pushPullType = 6
	compoundType = 7
	crcType      = 12
)

func newFakeCluster(ctx context.Context) (*fakeCluster, error) {
	net := simnet.New(simnet.Config{Seed: 1})
	c := &fakeCluster{host: net.Host("node", netip.MustParseAddr("10.0.0.1"))}
	c.outside = net.Host("members", netip.MustParseAddr("10.0.0.2")).Boot()
	var err error
	if c.packets, err = c.outside.ListenPacket(ctx, "10.0.0.2"+crowdPort); err != nil {
		return nil, err
	}
	c.n, err = node.New(node.Config{Name: "node", Bind: "10.0.0.1" + crowdPort, Network: c.host.Boot(), Join: node.Join{Bootstrap: true}})
	if err != nil {
		return nil, err
	}
	go c.answerPings()
	return c, c.n.Start(ctx)
}

func (c *fakeCluster) close() {
	c.n.Close()
	_ = c.packets.Close()
}

// answerPings answers every probe of the node, so that all members seem alive.
func (c *fakeCluster) answerPings() {
	b := make([]byte, 64<<10)
	for {
		n, from, err := c.packets.ReadFrom(b)
		if err != nil {
			return
		}
		var ping struct{ SeqNo uint32 }
		body := firstMessage(b[:n])
		if len(body) == 0 || body[0] != pingType || msgpack.Unmarshal(body[1:], &ping) != nil {
			continue
		}
		ack, _ := msgpack.Marshal(map[string]any{"SeqNo": ping.SeqNo, "Payload": nil})
		_, _ = c.packets.WriteTo(append(labelled(ackType), ack...), from)
	}
}

// labelled returns the start of a packet or a stream: the label of the cluster and the type of the
// message.
func labelled(kind byte) []byte {
	label := append([]byte{gossipLabel, byte(len(node.DefaultCluster))}, node.DefaultCluster...)
	return append(label, kind)
}

// firstMessage returns the first message of a packet. A probe is always the first.
func firstMessage(packet []byte) []byte {
	body, _, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err != nil {
		return nil
	}
	if len(body) > 5 && body[0] == crcType {
		body = body[5:]
	}
	if len(body) > 4 && body[0] == compoundType { // number of messages, then the length of each in two bytes
		if start := 2 + 2*int(body[1]); start < len(body) {
			return body[start:]
		}
	}
	return body
}

// states returns a push/pull in which a member reports count members, beginning with number first.
func states(first, count int, incarnation uint32, state membership.State) []byte {
	b := bytes.NewBuffer(labelled(pushPullType))
	e := msgpack.NewEncoder(b)
	e.SetSortMapKeys(true)
	put := func(fields map[string]any) { _ = e.Encode(fields) } // writing to a buffer cannot fail
	put(map[string]any{"Nodes": count, "UserStateLen": 0, "Join": false})
	params := router.Params{}.WithDefaults()
	for i := first; i < first+count; i++ {
		meta, _ := membership.Meta{
			Boot: uint64(i) + 1<<60, Zone: "zone-" + string(rune('a'+i%3)), State: state, Protocol: node.Protocol,
			Params: membership.TableParams{Partitions: params.Partitions, SlackPermille: uint16(params.SlackPermille)},
		}.Encode() // the fields are valid
		put(map[string]any{
			"Name": fmt.Sprintf("node-%06d.example.net", i), "Addr": string([]byte{10, 0, 0, 2}), "Port": 7101,
			"Meta": string(meta), "Incarnation": incarnation, "State": 0, "Vsn": string([]byte{1, 5, 2, 1, 1, 1}),
		})
	}
	return b.Bytes()
}

// sync sends a push/pull. It returns the size of the reply in bytes and the time until the node has
// processed the request and closed the stream.
func (c *fakeCluster) sync(ctx context.Context, request []byte) (size int, took time.Duration, err error) {
	conn, err := c.outside.Dial(ctx, "10.0.0.1"+crowdPort)
	if err != nil {
		return 0, 0, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(crowdTimeout))
	start := time.Now()
	if _, err := conn.Write(request); err != nil {
		return 0, 0, err
	}
	answer, err := io.Copy(io.Discard, conn)
	return int(answer), time.Since(start), err
}

// fill reports the given number of members to the node and waits until the node routes to them.
func (c *fakeCluster) fill(ctx context.Context, members int) error {
	if _, _, err := c.sync(ctx, states(0, members, 1, membership.StateServing)); err != nil {
		return err
	}
	return c.await(ctx, members+1)
}

// await waits until the node's table has the given number of owners.
func (c *fakeCluster) await(ctx context.Context, owners int) error {
	for c.n.Table().Len() != owners {
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("the table has %d owners, not %d: %w", c.n.Table().Len(), owners, ctx.Err())
		}
	}
	return nil
}

// measureNode measures a node with the given number of members.
func measureNode(ctx context.Context, members int) (nodeRow, error) {
	row := nodeRow{Members: members}
	if err := row.times(ctx); err != nil {
		return row, fmt.Errorf("a node with %d members: %w", members, err)
	}
	var failed error
	err := simtime.Run(func() { failed = row.memory() })
	return row, errors.Join(err, failed)
}

// times measures in real time. It keeps the shortest of several tries.
func (r *nodeRow) times(ctx context.Context) error {
	const tries = 5
	ctx, cancel := context.WithTimeout(ctx, 2*crowdTimeout)
	defer cancel()
	c, err := newFakeCluster(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	if err := c.fill(ctx, r.Members); err != nil {
		return err
	}
	known := states(0, r.Members, 1, membership.StateServing)
	for range tries {
		size, took, err := c.sync(ctx, known)
		if err != nil {
			return err
		}
		r.SyncBytes, r.SyncS = float64(size), least(r.SyncS, took)
	}
	for k := range tries {
		before, _ := cpuTime()
		if _, _, err := c.sync(ctx, states(k, 1, 2, membership.StateDraining)); err != nil {
			return err
		}
		if err := c.await(ctx, r.Members-k); err != nil {
			return err
		}
		after, ok := cpuTime()
		if ok {
			r.ChangeS = least(r.ChangeS, after-before)
		}
	}
	return nil
}

// least returns the smaller of two durations, in seconds. It ignores seconds if it is 0.
func least(seconds float64, d time.Duration) float64 {
	if seconds == 0 {
		return d.Seconds()
	}
	return min(seconds, d.Seconds())
}

// memory measures heap usage in virtual time, after the node has finished retransmitting the join
// broadcasts and freed them.
func (r *nodeRow) memory() error {
	ctx, cancel := context.WithTimeout(context.Background(), 24*time.Hour)
	defer cancel()
	c, err := newFakeCluster(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	before := heap()
	if err := c.fill(ctx, r.Members); err != nil {
		return err
	}
	const window = 20 * time.Second
	for sent := uint64(0); ; {
		time.Sleep(window)
		now := c.host.Traffic().Packets
		if float64(now-sent) <= (1.1+beaconsPerSecond)*window.Seconds() { // and one probe per second
			break
		}
		if sent = now; ctx.Err() != nil {
			return fmt.Errorf("the news of %d members does not come to an end", r.Members)
		}
	}
	r.Bytes = heap() - before
	return nil
}
