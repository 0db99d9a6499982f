package bank

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"sync"
)

// Receipt records an acknowledgment to a client: that a call was accepted or, later, permanently
// refused.
type Receipt struct {
	Kind   Kind   `json:"kind"` // Opened or Debited if accepted, or Refused
	ID     string `json:"id"`
	From   string `json:"from"` // the account or, for a transfer, the payer's account
	To     string `json:"to,omitempty"`
	Amount int64  `json:"amount"`
}

// Receipts is a client's append-only log of receipts, kept independently of the mesh. Command check
// verifies that every receipt is reflected in the accounts, in the same order for each payer.
type Receipts struct {
	mu sync.Mutex
	f  *os.File
}

// OpenReceipts opens or creates the file. If a killed process left a torn last line, it terminates
// that line so that later receipts stay readable.
func OpenReceipts(path string) (*Receipts, error) {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	var last [1]byte
	if info.Size() > 0 {
		if _, err = f.ReadAt(last[:], info.Size()-1); err == nil && last[0] != '\n' {
			_, err = f.Write([]byte{'\n'})
		}
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &Receipts{f: f}, nil
}

// Add appends a receipt. Once Add returns, the receipt survives a crash of the process.
func (r *Receipts) Add(receipt Receipt) error {
	line, err := json.Marshal(receipt)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	_, err = r.f.Write(append(line, '\n'))
	return err
}

// Close closes the file.
func (r *Receipts) Close() error { return r.f.Close() }

// ReadReceipts returns the receipts in a file, in order, and the number of torn lines.
func ReadReceipts(path string) (list []Receipt, torn int, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	for in := bufio.NewReader(f); ; {
		line, err := in.ReadBytes('\n')
		if len(bytes.TrimSpace(line)) > 0 {
			var r Receipt
			if err != nil || json.Unmarshal(line, &r) != nil {
				torn++
			} else {
				list = append(list, r)
			}
		}
		if errors.Is(err, io.EOF) {
			return list, torn, nil
		}
		if err != nil {
			return list, torn, err
		}
	}
}
