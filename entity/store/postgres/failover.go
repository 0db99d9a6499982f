package postgres

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/meshnode/meshnode/entity/store"
)

// failover follows the primary among the servers of the URL, and finds the commits that a promotion has lost.
// Each promotion starts a higher timeline, which shares the WAL up to the position that the standby had replayed.
//
// Invariant: timeline never decreases.
type failover struct {
	mu sync.Mutex
	// server is the host and port, as in the URL, of the latest connection.
	server string
	// silent means that this server has timed out since.
	silent bool
	// timeline is the highest that a server has reported. It is 0 if the servers do not tell.
	timeline uint32
	// acked has, for each timeline, a WAL position just before the latest acknowledged commit record.
	acked map[uint32]uint64
	// lost is store.Info.Lost.
	lost string
}

func address(host string, port uint16) string { return net.JoinHostPort(host, strconv.Itoa(int(port))) }

// beforeConnect makes a connection try the current server first, or last if that is silent. In the URL's order, each
// would wait for a frozen server, or choose a former primary that waits forever for its standby.
func (s *Store) beforeConnect(_ context.Context, cc *pgx.ConnConfig) error {
	s.reloadCredentials(cc)
	s.failover.orderServers(cc)
	s.failover.trackServer(cc)
	return nil
}

// orderServers rotates the servers of cc, so that the current one is first, or last if it is silent.
func (f *failover) orderServers(cc *pgx.ConnConfig) {
	f.mu.Lock()
	defer f.mu.Unlock()
	preferred := &pgconn.FallbackConfig{Host: cc.Host, Port: cc.Port, TLSConfig: cc.TLSConfig}
	all := append([]*pgconn.FallbackConfig{preferred}, cc.Fallbacks...)

	isCurrent := func(c *pgconn.FallbackConfig) bool { return address(c.Host, c.Port) == f.server }
	first := max(slices.IndexFunc(all, isCurrent), 0)
	// This is a loop, because sslmode=prefer lists each server twice.
	for f.silent && first < len(all) && isCurrent(all[first]) {
		first++
	}

	all = slices.Concat(all[first:], all[:first])
	cc.Host = all[0].Host
	cc.Port = all[0].Port
	cc.TLSConfig = all[0].TLSConfig
	cc.Fallbacks = all[1:]
}

// trackServer makes the server that cc connects to the current one. A connection knows only its IP address, so this
// records which host of the URL each address belongs to.
func (f *failover) trackServer(cc *pgx.ConnConfig) {
	hostOf := map[string]string{}
	lookup := cc.LookupFunc
	cc.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		ips, err := lookup(ctx, host)
		for _, ip := range ips {
			hostOf[ip] = host
		}
		return ips, err
	}
	cc.AfterConnect = func(_ context.Context, conn *pgconn.PgConn) error {
		// The address of a Unix socket matches no server, so those keep their order.
		ip, port, _ := net.SplitHostPort(conn.Conn().RemoteAddr().String())
		f.mu.Lock()
		defer f.mu.Unlock()
		f.server = net.JoinHostPort(hostOf[ip], port)
		f.silent = false
		return nil
	}
}

// leaveServer drops the connections to a server that does not answer.
func (s *Store) leaveServer() {
	s.failover.mu.Lock()
	s.failover.silent = true
	s.failover.mu.Unlock()
	s.pool.Reset()
}

// selectTimeline returns the timeline, and the position at which it began. After a restart, the position is a later
// one.
const selectTimeline = `SELECT decode(left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), 'hex')
	|| pg_lsn_send(coalesce(pg_last_wal_replay_lsn(), pg_current_wal_insert_lsn()))`

// parsePosition decodes a result of selectTimeline or wal_position. The timeline of NULL is 0.
func parsePosition(b []byte) (timeline uint32, position uint64) {
	const (
		timelineSize = 4
		positionSize = 8
	)
	if len(b) != timelineSize+positionSize {
		return 0, 0
	}
	return binary.BigEndian.Uint32(b), binary.BigEndian.Uint64(b[timelineSize:])
}

// formatPosition prints a WAL position as PostgreSQL does.
func formatPosition(position uint64) string {
	return fmt.Sprintf("%X/%X", position>>32, uint32(position))
}

// requirePrimary fails if conn leads to a standby or a former primary, which makes pgx try the next host.
func (s *Store) requirePrimary(ctx context.Context, conn *pgconn.PgConn) error {
	if conn.ParameterStatus("in_hot_standby") == "on" {
		return fmt.Errorf("%w: the server is a standby", store.ErrReadOnly)
	}

	// A hosted service may withhold the functions of selectTimeline, with an error of one of these classes.
	const (
		classUnsupported = "0A"
		classAccess      = "42"
		classWrongState  = "55"
	)
	r := conn.ExecParams(ctx, selectTimeline, nil, nil, nil, []int16{pgx.BinaryFormatCode}).Read()
	if hasCode(r.Err, classUnsupported, classAccess, classWrongState) {
		return nil
	}
	if r.Err != nil || len(r.Rows) != 1 {
		return r.Err
	}

	timeline, began := parsePosition(r.Rows[0][0])
	known := s.failover.observe(timeline, began)
	if timeline < known {
		return fmt.Errorf("the server has timeline %d, but a standby was promoted to timeline %d; "+
			"stop it, or restart the node to use it", timeline, known)
	}
	promoted := known != 0 && timeline > known
	if promoted {
		s.pool.Reset() // The other connections lead to the former primary.
	}
	return nil
}

// observe compares the acknowledged commits with the beginning of a timeline. It returns the highest timeline before.
func (f *failover) observe(timeline uint32, began uint64) (known uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for old, position := range f.acked {
		if old >= timeline {
			continue
		}
		delete(f.acked, old)
		if position >= began {
			f.lost = fmt.Sprintf("PostgreSQL acknowledged a commit at %s on timeline %d, but timeline %d began at %s",
				formatPosition(position), old, timeline, formatPosition(began))
		}
	}

	known = f.timeline
	f.timeline = max(known, timeline)
	return known
}

// acknowledge records the wal_position of a commit that has succeeded.
func (f *failover) acknowledge(wal []byte) {
	if timeline, position := parsePosition(wal); timeline != 0 {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.acked[timeline] = max(f.acked[timeline], position)
	}
}

// hasPositions reports whether commits may ask for their wal_position.
func (f *failover) hasPositions() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.timeline != 0
}

// Timeline implements store.Forked. It is 0 until the first promotion. Behind a pooler, it follows with the next Info.
func (s *Store) Timeline() uint64 {
	s.failover.mu.Lock()
	defer s.failover.mu.Unlock()
	return uint64(max(s.failover.timeline, 1) - 1)
}

// findLoss returns store.Info.Lost. It asks the server, because a connection to a pooler outlives a failover.
func (s *Store) findLoss(ctx context.Context) (lost string, err error) {
	if s.failover.hasPositions() {
		err = s.retry(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			return s.requirePrimary(ctx, conn.PgConn())
		})
	}
	s.failover.mu.Lock()
	defer s.failover.mu.Unlock()
	return s.failover.lost, classify(err)
}
