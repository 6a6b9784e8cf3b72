package command

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
)

// Proof authorizes a command to use a session. Without it, any client could write under another
// client's session, since session ids are easy to guess. The secret with which a session was opened
// is a proof for all its writes. [Proof.ForWrite] derives a token that is valid for a single write.
type Proof [16]byte

// ForWrite derives from a session's secret the token for the write with sequence number seq. The
// token does not reveal the secret, so it may be passed on.
func (secret Proof) ForWrite(session, seq uint64) (p Proof) {
	mac := hmac.New(sha256.New, secret[:])
	mac.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, session), seq))
	copy(p[:], mac.Sum(nil))
	return p
}

// Equal compares in constant time.
func (p Proof) Equal(other Proof) bool { return subtle.ConstantTimeCompare(p[:], other[:]) == 1 }
