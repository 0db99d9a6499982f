package mongodb

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// Error codes of the server.
const (
	codeUnauthorized        = 13
	codeLockTimeout         = 24
	codeWriteConflict       = 112
	codeSnapshotTooOld      = 239
	codeSnapshotUnavailable = 246
	codeStaleChunkHistory   = 250
	codeNoSuchTransaction   = 251
	codeOtherUUID           = 361
	codeWritesBlocked       = 371
	codeDuplicateKey        = 11000
	codeOutOfDisk           = 14031
)

// maxAttempts limits the attempts of an operation that fails for a transient reason.
const maxAttempts = 10

// errLocked means that a transaction was aborted, because a concurrent one has written one of its documents.
var errLocked = errors.New("a document is locked")

func hasCode(err error, codes ...int) bool {
	serverErr, ok := errors.AsType[mongo.ServerError](err)
	return ok && slices.ContainsFunc(codes, serverErr.HasErrorCode)
}

func isTransient(err error) bool {
	labeled, ok := errors.AsType[mongo.LabeledError](err)
	return ok && labeled.HasErrorLabel("TransientTransactionError")
}

// random returns a number from 0 to n-1.
func random(n int64) int64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return int64(binary.BigEndian.Uint64(b[:]) % uint64(n))
}

// The longest pause before a retry starts at minBackoff, and doubles up to maxBackoff.
const (
	minBackoff = 8 * time.Millisecond
	maxBackoff = 256 * time.Millisecond
)

// backOff waits for a random time before a retry. It returns false if ctx is done.
func backOff(ctx context.Context, attempt int) bool {
	longest := backoff.Delay(attempt, minBackoff, maxBackoff)
	return pause.Sleep(ctx, time.Duration(random(int64(longest))))
}

// run calls f with a context that Close cancels, and wraps its error in the named error for the cause.
func (s *Store) run(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	detach := context.AfterFunc(s.closed, cancel)
	defer detach()
	err := s.closed.Err()
	if err == nil {
		err = f(ctx)
	}
	switch {
	case err == nil, errors.Is(err, store.ErrUnavailable):
		return err
	case errors.Is(err, ErrUnsupported):
		return fmt.Errorf("%w: %w", store.ErrIncompatible, err)
	case isUnauthenticated(err):
		err = fmt.Errorf("%w: %w", store.ErrUnauthenticated, err)
	case hasCode(err, codeUnauthorized):
		return fmt.Errorf("mongodb: %w", err)
	case hasCode(err, codeWritesBlocked):
		return fmt.Errorf("%w: %w", store.ErrReadOnly, err)
	case hasCode(err, codeOutOfDisk):
		return fmt.Errorf("%w: %w", store.ErrFull, err)
	case hasCode(err, codeOtherUUID):
		err = errReplaced
	case mongo.IsTimeout(err):
		if outage := s.outage.Load(); outage != nil {
			err = fmt.Errorf("%s: %w", *outage, err)
		}
	}
	return fmt.Errorf("%w: %w", store.ErrUnavailable, err)
}

// call is like run, but first makes sure that the store's identity and time are known.
func (s *Store) call(ctx context.Context, f func(context.Context) error) error {
	return s.run(ctx, func(ctx context.Context) error {
		_, err := s.now()
		if errors.Is(err, errStaleClock) {
			if _, err := s.syncClock(ctx, time.Time{}); err != nil {
				return err
			}
			_, err = s.now()
		}
		if err != nil {
			return err
		}
		return f(ctx)
	})
}

// transact runs f in a transaction, and again only if that certainly was not applied.
//
// On each shard, f reads one snapshot, which has every acknowledged commit. The commit waits until a majority has
// a new entry of that shard's log, even if f only reads, so a deposed primary cannot answer. The snapshots of
// different shards are of different instants.
func (s *Store) transact(ctx context.Context, f func(context.Context) error) error {
	for attempt := 0; ; attempt++ {
		retry, err := s.attempt(ctx, f)
		if !retry || attempt == maxAttempts || !backOff(ctx, attempt) {
			return err
		}
	}
}

func (s *Store) attempt(ctx context.Context, f func(context.Context) error) (retry bool, err error) {
	session, err := s.client.StartSession()
	if err != nil {
		return false, err
	}
	defer endSession(ctx, session)
	if err := session.StartTransaction(); err != nil {
		return false, err
	}

	err = f(mongo.NewSessionContext(ctx, session))
	if hasCode(err, codeWriteConflict, codeDuplicateKey) {
		s.contended.Store(true)
		return false, errLocked
	}
	if hasCode(err, codeLockTimeout) {
		s.contended.Store(true) // A chunk migration may be waiting for an abandoned transaction.
	}
	if err != nil {
		return isTransient(err) && !mongo.IsTimeout(err), err
	}

	// After any other error of the commit, the transaction may have been applied.
	err = session.CommitTransaction(ctx)
	notApplied := isTransient(err) && hasCode(err, codeNoSuchTransaction)
	return notApplied, err
}

// endSession aborts the session's transaction if that is still open, because it would keep its locks. If ctx is done,
// it does so in the background.
func endSession(ctx context.Context, session *mongo.Session) {
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	end := func() {
		session.EndSession(cleanup)
		cancel()
	}
	if ctx.Err() != nil {
		go end()
	} else {
		end()
	}
}

// snapshot lets f read all shards as of one instant during the call. A router's own choice of that instant could
// precede a commit through another router, so a transaction first collects the logical time of the shards. It reads the
// documents ids, to whose entities f is then limited, or else asks every shard.
func (s *Store) snapshot(ctx context.Context, ids []docID, f func(context.Context) error) error {
	if err := s.health.Load().checkAll(); err != nil && len(ids) == 0 {
		return err
	}
	var barrier *mongo.Session
	err := s.transact(ctx, func(ctx context.Context) (err error) {
		barrier = mongo.SessionFromContext(ctx)
		if len(ids) > 0 {
			_, err = s.fetch(ctx, ids)
		} else {
			// This query reaches every shard, and matches nothing.
			_, err = s.list(ctx, query{index: byExpiry, filter: bson.M{"x": -1}})
		}
		return err
	})
	if err != nil {
		return err
	}

	seconds, increment, ok := barrier.ClusterTime().Lookup("$clusterTime", "clusterTime").TimestampOK()
	if !ok {
		return errors.New("the server has not reported its cluster time")
	}
	instant := bson.Timestamp{T: seconds, I: increment}
	session, err := s.client.StartSession(options.Session().SetSnapshot(true).SetSnapshotTime(instant))
	if err != nil {
		return err
	}
	defer session.EndSession(ctx)
	return f(mongo.NewSessionContext(ctx, session))
}

// view returns what f reads as of one instant. Unless acrossShards is set, f is limited to one entity.
func view[T any](
	ctx context.Context, s *Store, acrossShards bool, f func(ctx context.Context, now int64) (T, error),
) (result T, err error) {
	read := func(ctx context.Context) error {
		now, err := s.now()
		if err == nil {
			result, err = f(ctx, now)
		}
		return err
	}
	err = s.call(ctx, func(ctx context.Context) error {
		if acrossShards && s.identity.Load().sharded {
			return s.snapshot(ctx, nil, read)
		}
		return s.transact(ctx, read)
	})
	if err != nil {
		return *new(T), err
	}
	return result, nil
}

// isolate calls try with items, and bisects them while it returns errLocked, because the server aborts a whole
// transaction at its first conflict. It returns the items that are locked on their own.
func isolate[T any](items []T, try func([]T) error) (locked []T, err error) {
	if err := try(items); !errors.Is(err, errLocked) {
		return nil, err
	}
	if len(items) <= 1 {
		return items, nil
	}
	for half := range slices.Chunk(items, (len(items)+1)/2) {
		more, err := isolate(half, try)
		if err != nil {
			return nil, err
		}
		locked = append(locked, more...)
	}
	return locked, nil
}
