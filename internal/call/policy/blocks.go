package policy

import (
	"crypto/sha256"
	"encoding/hex"
)

// BlockKind is the kind of the registers that name the users to whom no rule applies. The layer above writes them, but every
// node enforces them, because a call on behalf of a user can reach a plain service. An empty value means unblocked.
const BlockKind = "block"

// BlockKey returns the key of a user's register.
func BlockKey(user string) string {
	digest := sha256.Sum256([]byte(user))
	return hex.EncodeToString(digest[:])
}

// Registers is the part of extension.Registers that an Enforcer uses.
type Registers interface {
	Get(kind, key string) (value string, known bool)
	Len(kind string) int
	OnChange(func())
}

// EnforceBlocks makes e refuse the users whom r names. Call it before e is used.
func (e *Enforcer) EnforceBlocks(r Registers) {
	e.blocks = r
	r.OnChange(e.CheckStreams)
}

// IsBlocked reports whether an operator has blocked the user with this name.
func (e *Enforcer) IsBlocked(user string) bool {
	if e.blocks == nil || e.blocks.Len(BlockKind) == 0 { // saves the digest
		return false
	}
	name, _ := e.blocks.Get(BlockKind, BlockKey(user))
	return name != ""
}
