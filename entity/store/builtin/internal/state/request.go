package state

import (
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

// Op is an operation of the store. It is the first byte of an encoded Request.
type Op uint8

// The operations. The values are stored in the log.
const (
	commitFormat1 Op = iota + 1 // only in the logs of older versions
	claimFormat2                // likewise
	Check                       // a Commit whose transactions change nothing, so it needs no log entry
	Load
	Scan
	Messages
	Backlog
	Upgrade       // raises Counters.Format
	Info          // answered by the replica
	commitFormat2 // only in the logs of older versions; this and the following need format 2
	Find
	Reclaim      // deletes some garbage
	WritePiece   // see Upload
	ReadPiece    // see Download
	CommitUpload // a Commit that the leader has validated, and then uploaded
	Commit       // this and the following need format 3
	Claim
	EraseResults
	Compare // changes nothing; each replica takes a Digest; needs clusterversion.ReplicaComparison
)

// The formats, by what they have added.
const (
	formatRows  = 2
	formatKinds = 3 // ready messages are indexed by kind
)

// format returns the format to which a log entry with the operation raises Counters.Format.
func (op Op) format() int {
	switch {
	case op >= Commit:
		return formatKinds
	case op >= commitFormat2:
		return formatRows
	}
	return 0
}

// Format is the newest format of log entries and records that this version reads.
//
// Each cluster version has one. Use a new layout or effect only where Counters.Format has reached it. The Upgrade entry
// precedes all that need the new format, so an older replica stops there.
const Format = FormatOffset + clusterversion.Newest

// FormatOffset is how far a format is above its cluster version.
const FormatOffset = BaseFormat - clusterversion.Oldest

// BaseFormat needs no Upgrade entry: the first Commit or Claim raises the store to it.
const BaseFormat = formatKinds

// ErrUnreadable means that the store, a log entry or a snapshot needs a newer version of meshnode.
var ErrUnreadable = clusterversion.ErrTooOld

// UpgradeOf returns the format of an encoded Upgrade, and 0 for other requests.
func UpgradeOf(request []byte) int {
	if OpOf(request) != Upgrade {
		return 0
	}
	req, _ := decode(request, (*coder).request)
	return req.Format
}

// IsRead reports whether the operation never changes the state.
func (op Op) IsRead() bool {
	return op != Commit && op != Claim && op != WritePiece && op != EraseResults && op != Upgrade && op != Compare && !op.IsInternal()
}

// IsRepeatable reports whether a request may be sent again when its outcome is unknown.
func (op Op) IsRepeatable() bool {
	return op.IsRead() || op == WritePiece || op == EraseResults || op == Upgrade || op == Compare
}

// IsInternal reports whether the leader must reject the operation from another node.
func (op Op) IsInternal() bool {
	outdated := op == commitFormat1 || op == commitFormat2 || op == claimFormat2
	return op == Reclaim || op == CommitUpload || outdated
}

// OpOf returns the operation of an encoded request, or 0 if it is empty.
func OpOf(request []byte) Op {
	if len(request) == 0 {
		return 0
	}
	return Op(request[0])
}

// Request holds the arguments of the method of store.Store that Op names.
type Request struct {
	Op       Op
	Txns     []store.Txn // Commit and Check
	Claim    store.ClaimRequest
	Reads    []store.Read // Load and EraseResults
	Scan     store.ScanQuery
	Find     store.FindQuery
	Messages store.MessageQuery
	Format   int        // Upgrade
	States   []StateRef // Commit: uploads
	Whole    bool       // Load: the reply must have no States
	Blob     Blob       // WritePiece, ReadPiece and CommitUpload
	Piece    []byte     // WritePiece
	Offset   int        // ReadPiece
	From     string     // Compare: the first key
}

// smallTxn is the size in bytes up to which a transaction without a new state, row or message is accepted when
// the disks are nearly full.
const smallTxn = 16 << 10

// Grows reports whether a transaction needs lasting space. The few entities of the namespace mesh, such as
// the clock, do not count.
func Grows(t *store.Txn) bool {
	if len(t.Send) > 0 || t.Size() > smallTxn {
		return true
	}
	hasValue := func(r store.Row) bool { return len(r.Value) > 0 }
	return slices.ContainsFunc(t.Changes, func(c store.Change) bool {
		adds := c.Op == store.Put || len(c.Indexes) > 0 || slices.ContainsFunc(c.Rows, hasValue)
		return adds && !strings.HasPrefix(c.Entity.Kind, "mesh.")
	})
}

// Validate checks a request before the leader proposes it, and reports whether any of its transactions
// Grows. Apply checks nothing, because replicas of two versions could disagree on what is valid.
func Validate(request []byte) (grows bool, err error) {
	req, err := decode(request, (*coder).request)
	for i := range req.Txns {
		if err == nil && req.Txns[i].Validate() != nil {
			err = ErrMalformed
		}
		grows = grows || Grows(&req.Txns[i])
	}
	return grows || req.Op == WritePiece, err
}

// CountTxns returns the number of transactions in a valid Commit, and 0 for other requests.
func CountTxns(request []byte) int {
	req, _ := decode(request, (*coder).request)
	return len(req.Txns)
}

func (r *Request) Encode() []byte {
	return encode(make([]byte, 0, 64+256*len(r.Txns)+len(r.Piece)), r, (*coder).request)
}

func (c *coder) request(r *Request) {
	number(c, &r.Op)
	switch r.Op {
	case Commit, Check, commitFormat1, commitFormat2:
		c.format1 = r.Op == commitFormat1
		list(c, &r.Txns, (*coder).txn)
		if r.Op == Commit || r.Op == commitFormat2 {
			list(c, &r.States, (*coder).stateRef)
		}
		for _, ref := range r.States {
			inRange := ref.Index < uint32(len(r.Txns)) && ref.Change < uint32(len(r.Txns[ref.Index].Changes))
			if !inRange {
				c.failed = true
			}
		}
	case WritePiece, ReadPiece, CommitUpload:
		c.blob(&r.Blob)
		number(c, &r.Offset)
		text(c, &r.Piece)
	case Claim:
		c.claim(&r.Claim)
	case claimFormat2:
		number(c, &r.Claim.Limit)
		number(c, &r.Claim.Lease)
	case Load, EraseResults:
		list(c, &r.Reads, (*coder).read)
		c.bool(&r.Whole)
	case Scan:
		text(c, &r.Scan.Kind)
		text(c, &r.Scan.Prefix)
		text(c, &r.Scan.From)
		number(c, &r.Scan.Limit)
		text(c, &r.Scan.Without)
	case Find:
		text(c, &r.Find.Kind)
		text(c, &r.Find.Index)
		c.keyRange(&r.Find.Range)
		c.bool(&r.Find.Reverse)
		optional(c, &r.Find.After, (*coder).match)
		number(c, &r.Find.Limit)
	case Messages:
		number(c, &r.Messages.Status)
		optional(c, &r.Messages.Target, (*coder).entity)
		c.bool(&r.Messages.Timers)
		number(c, &r.Messages.After)
		number(c, &r.Messages.Limit)
	case Upgrade:
		number(c, &r.Format)
	case Compare:
		text(c, &r.From)
	case Backlog, Info, Reclaim:
	default:
		c.failed = true
	}
}

// Reply holds the results of a Request. The fields of other operations are zero.
type Reply struct {
	Now      time.Time // the store's time; the client copies it into Outcomes and Values
	Outcomes []store.Outcome
	Values   []store.Value
	Records  []store.Record
	Messages []store.Message // Claim and Messages
	Earliest time.Time       // Claims.Next
	Cursor   string          // Claim
	Backlog  store.Backlog   // without Now
	Resumed  bool            // Info
	Format   int             // Info
	Matches  store.Matches
	More     bool       // Reclaim: garbage remains
	States   []StateRef // Load: the states that exceed PieceBytes
	Blob     Blob       // WritePiece
	Piece    []byte     // ReadPiece
	blobLost bool
}

func (r *Reply) Encode() []byte {
	return encode(make([]byte, 0, 64+12*len(r.Outcomes)+len(r.Piece)), r, (*coder).reply)
}

// DecodeReply decodes a reply, whose byte slices point into data. It fails with ErrMalformed or ErrBlobLost.
func DecodeReply(data []byte) (Reply, error) {
	reply, err := decode(data, (*coder).reply)
	if err == nil && reply.blobLost {
		err = ErrBlobLost
	}
	return reply, err
}

func (c *coder) reply(r *Reply) {
	c.time(&r.Now)
	list(c, &r.Outcomes, (*coder).outcome)
	list(c, &r.Values, (*coder).value)
	list(c, &r.Records, (*coder).record)
	list(c, &r.Messages, (*coder).message)
	c.time(&r.Earliest)
	text(c, &r.Cursor)
	c.backlog(&r.Backlog)
	c.bool(&r.Resumed)
	number(c, &r.Format)
	list(c, &r.Matches.Page, (*coder).match)
	c.bool(&r.Matches.Incomplete)
	c.bool(&r.More)
	list(c, &r.States, (*coder).stateRef)
	for _, ref := range r.States {
		c.failed = c.failed || ref.Index >= uint32(len(r.Values)) || uint(ref.Blob.Size) > store.MaxTxnSize
	}
	c.blob(&r.Blob)
	text(c, &r.Piece)
	c.bool(&r.blobLost)
}
