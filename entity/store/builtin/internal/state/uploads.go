package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

// PieceBytes is how much of a large value one request writes or reads. It bounds the time for which other
// requests wait for the network, the log and the state machine.
const PieceBytes = 4 * blobItemBytes

// uploadTimeout is the time after its latest piece at which an upload is garbage. It is part of the format.
const uploadTimeout = time.Minute

// ErrBlobLost means that a request had no effect, because a blob that it names does not exist any more.
var ErrBlobLost = fmt.Errorf("%w: the transfer of a large value has timed out", store.ErrUnavailable)

// StateRef stands for the State of Request.Txns[Index].Changes[Change], or of Reply.Values[Index].Record.
type StateRef struct {
	Index  uint32
	Change uint32
	Blob   Blob
}

func (c *coder) stateRef(v *StateRef) {
	number(c, &v.Index)
	number(c, &v.Change)
	c.blob(&v.Blob)
}

// Upload writes data to a new blob, one piece at a time. One later request can use the blob.
func Upload(data []byte, call func(*Request) (Reply, error)) (b Blob, err error) {
	for piece := range slices.Chunk(data, PieceBytes) {
		reply, err := call(&Request{Op: WritePiece, Blob: b, Piece: piece})
		if err != nil {
			return Blob{}, err
		}
		b = reply.Blob
	}
	return b, nil
}

// Download reads a blob, one piece at a time.
func Download(b Blob, call func(*Request) (Reply, error)) ([]byte, error) {
	data := make([]byte, 0, b.Size)
	for len(data) < b.Size {
		reply, err := call(&Request{Op: ReadPiece, Blob: b, Offset: len(data)})
		if err != nil {
			return nil, err
		}
		data = append(data, reply.Piece...)
	}
	return data, nil
}

// upload is an item of tableUploads.
//
// Invariant: each blob belongs either to one upload or to one entity.
type upload struct {
	Blob
	deadline time.Time
}

func (c *coder) upload(v *upload) {
	c.blob(&v.Blob)
	c.time(&v.deadline)
}

func uploadKey(b Blob) string { return tableUploads + sortable(b.ID) }

// writePiece appends to an upload, or starts one if b is zero. It ignores a repeated piece.
func (s *session) writePiece(b Blob, piece []byte) (next Blob, ok bool) {
	if b == (Blob{}) {
		b.ID = s.newID()
	} else if it, ok := s.view.Get(uploadKey(b)); !ok || b.Size%blobItemBytes != 0 {
		return Blob{}, false
	} else if u := mustDecode(it, (*coder).upload); u.Size != b.Size {
		return u.Blob, u.Size == b.Size+len(piece)
	}
	u := upload{s.appendBlob(b, piece), s.after(uploadTimeout)}
	s.DB.Put(kv.Item{Key: uploadKey(b), Value: encode(nil, &u, (*coder).upload)})
	return u.Blob, true
}

// takeUpload ends an upload, if it exists. The caller then owns its blob.
func (s *session) takeUpload(b Blob) bool {
	it, ok := s.view.Get(uploadKey(b))
	if !ok || mustDecode(it, (*coder).upload).Blob != b {
		return false
	}
	s.DB.Delete(it.Key)
	return true
}

// abandonedUpload returns the blob of an upload that has timed out, or the zero Blob.
func (s *session) abandonedUpload() Blob {
	for it := range s.view.Scan(tableUploads, "") {
		if u := mustDecode(it, (*coder).upload); !u.deadline.After(s.now) {
			return u.Blob
		}
	}
	return Blob{}
}

// commitUpload applies the Commit that is encoded in an upload.
func (s *session) commitUpload(b Blob) (outcomes []store.Outcome, ok bool) {
	if !s.takeUpload(b) {
		return nil, false
	}
	req := mustDecode(kv.Item{Value: s.mustReadBlob(b)}, (*coder).request)
	s.deleteBlob(b)
	return s.commitAll(&req, true)
}
