package routing

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/transport/mux"
)

const (
	maxMTUPeers   = 8
	mtuProbeBytes = 10_000 // more than a jumbo frame
	mtuTimeout    = 600 * time.Millisecond
	mtuAttempts   = 3 // must all fail, so that random loss is not taken for a wrong MTU
)

// CheckPaths serves adminrpc.CheckMTU. It does not test a lossy node's paths, which drop packets of all sizes.
func (ls *Links) CheckPaths(ctx context.Context) *adminrpc.CheckMTUReply {
	if self, _ := ls.router.Members().Find(ls.cfg.Name); self.LossPercent > 0 {
		return &adminrpc.CheckMTUReply{Lossy: ls.router.Cluster().LossyLinks()}
	}
	return &adminrpc.CheckMTUReply{Dropping: ls.checkMTU(ctx)}
}

// checkMTU returns those of this node's successors whose path passes small packets and drops large ones, in either direction.
func (ls *Links) checkMTU(ctx context.Context) []string {
	peers := ls.router.View().successors(ls.cfg.Name, maxMTUPeers)
	names := make([]string, len(peers))
	var checks sync.WaitGroup
	for i, p := range peers {
		checks.Go(func() {
			for range mtuAttempts {
				if !ls.dropsLargePackets(ctx, p) || !ls.router.Cluster().Ping(p.Name()) || ctx.Err() != nil {
					return
				}
			}
			names[i] = p.Name()
		})
	}
	checks.Wait()
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// dropsLargePackets sends a large echo on a connection of its own, because a lost packet blocks all later ones.
func (ls *Links) dropsLargePackets(ctx context.Context, p *Peer) bool {
	timeout := max(mtuTimeout, p.LikelyLatency().Dial)
	dialing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := ls.router.Endpoint.Dial(dialing, p.Addr(), p.Name())
	if err != nil { // The handshake of TLS has large packets itself.
		return ls.cfg.TLS != nil && errors.Is(err, mux.ErrHandshake) && dialing.Err() != nil
	}
	defer conn.Close()

	body := binary.BigEndian.AppendUint16([]byte{msgpcode.Bin16}, mtuProbeBytes)
	body = append(body, make([]byte, mtuProbeBytes)...)
	echoing, cancel := context.WithTimeout(ctx, timeout/2)
	defer cancel()
	if reply, err := conn.Call(echoing, &mux.Request{Method: adminrpc.Echo.Name(), Body: body, Meta: rpcwire.NodeMeta()}); err == nil {
		reply.Release()
		return false
	}
	// A busy peer still answers a ping behind the echo, and on a slow link, the transport reports progress.
	heard := conn.LastActivity()
	conn.MeasureRoundTrip()
	return echoing.Err() != nil && pause.Sleep(ctx, timeout) && conn.LastActivity() == heard
}
