package mirror

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
)

// record is a mirror's metadata and position in the target. While the mirror follows its source,
// the record is written in the same batch as the data. The field names are a stored format; new
// fields can be added. A release must not overwrite a record with a newer Format.
type record struct {
	Format int

	Source  string // ID of the source cluster
	Prefix  []byte
	Into    []byte
	Exclude [][]byte
	Every   time.Duration `json:",omitempty"` // Options.Every
	// Run is a random ID of the run that writes the record. In a cluster, this ID owns the range;
	// see skiff.DB.Owners.
	Run string
	// Writes counts the writes of this record, so that each encoding is unique for
	// compare-and-swap.
	Writes uint64

	Cursor  skiff.Cursor // position in the source up to which changes are applied
	Version uint64       // as in Status
	Time    time.Time    // as in Status
	Current time.Time    // as in Status

	// Witness is a version that the copy has, and WitnessTime its time by the source's clock. If the
	// source reports a later time for it, it has issued that version again.
	Witness     uint64    `json:",omitempty"`
	WitnessTime time.Time `json:",omitzero"`

	Copying  bool // the initial copy or a repair is in progress
	Promoted bool // the range is writable again, see Promote
	Merged   bool // Merge has kept target-only keys, which must not be lost

	// Diverged means that the copy has writes from a history that the source has lost. It is stored,
	// because the source can no longer tell once it has truncated its log. A comparison resets it.
	Diverged bool `json:",omitempty"`

	PromotedAt time.Time `json:",omitzero"`  // the latest promotion; a stored record may lack it
	Releasing  bool      `json:",omitempty"` // the promotion has not yet released all keys with a suspended TTL

	Expiries expiryState `json:",omitempty"` // unmarked while Copying
	Choices  []Choice    `json:",omitempty"` // the values of OnDifference that runs have used, except stored mirrors
	// Unfinished is the OnDifference of the comparison in progress. It holds until that is complete.
	Unfinished Choice `json:",omitempty"`

	// DeniedAt is when the source denied the check for cycles at the start of a run; see findOrigins.
	DeniedAt time.Time `json:",omitzero"`

	// Origins lists all ranges that the data comes from, directly or through other mirrors. It is
	// used to detect replication cycles.
	Origins []origin

	stored []byte // the encoding that the target holds
}

// origin is a range of keys in a cluster.
type origin struct {
	Cluster string
	Prefix  []byte
}

const recordFormat = 1

// encodeAfter encodes r as the successor of last, which is nil for the first record. It returns the
// encodings of last and of r: the old and the new value for a compare-and-swap.
func (r *record) encodeAfter(last *record) (lastEncoded, encoded []byte, err error) {
	if last != nil {
		lastEncoded = last.stored
		r.Writes = last.Writes + 1 // so that the two encodings always differ
	}
	r.Format = recordFormat
	r.stored, err = json.Marshal(r)
	return lastEncoded, r.stored, err
}

func decodeRecord(b []byte) (r record, err error) {
	if err := json.Unmarshal(b, &r); err != nil {
		return r, fmt.Errorf("decode mirror record: %w", err)
	}
	if r.Format != recordFormat {
		return r, fmt.Errorf("mirror record has format %d, which needs a newer version of Skiff", r.Format)
	}
	r.stored = b
	return r, nil
}

// noteWitness advances the witness. It never lowers the time, and neither does [skiff.DB.TimeOf] when
// the source's clock is set back.
func (r *record) noteWitness(version uint64, written time.Time) {
	if written.After(r.WitnessTime) {
		r.WitnessTime = written
	}
	r.Witness = version
}

// sameSelection reports whether two records have the same Prefix and Exclude.
func (r *record) sameSelection(other *record) bool {
	return bytes.Equal(r.Prefix, other.Prefix) && slices.EqualFunc(r.Exclude, other.Exclude, bytes.Equal)
}

func (r *record) status() Status {
	return Status{
		Source:   r.Source,
		Prefix:   r.Prefix,
		Into:     r.Into,
		Exclude:  r.Exclude,
		Version:  r.Version,
		Time:     r.Time,
		Current:  r.Current,
		Copying:  r.Copying,
		Promoted: r.Promoted,
		Choices:  slices.Clone(r.Choices),
	}
}

// overlap reports whether a key can begin with both prefixes.
func overlap(a, b []byte) bool { return bytes.HasPrefix(a, b) || bytes.HasPrefix(b, a) }

// checkTargetOverlap returns an error if the target range of own, this mirror's record, overlaps
// the range of another mirror into the same target.
func checkTargetOverlap(own *record, targetRecords []record) error {
	for _, r := range targetRecords {
		if !r.Promoted && !bytes.Equal(r.Into, own.Into) && overlap(r.Into, own.Into) {
			return fmt.Errorf("%w: a mirror of cluster %s writes to %q already; promote that copy if it is not needed any more",
				ErrOverlap, r.Source, r.Into)
		}
	}
	return nil
}

// checkLinked returns an error if a link would replicate the copy back into the mirrored source
// range. The keys would then be copied in an endless loop or, if Into equals Prefix, be overwritten
// with older values. own is this mirror's record. linked lists the prefixes of all links
// (active-active replication, see package link) between the source and the target.
func checkLinked(own *record, linked [][]byte) error {
	if slices.ContainsFunc(own.Exclude, func(excluded []byte) bool { return bytes.HasPrefix(own.Into, excluded) }) {
		return nil // the mirror does not read the keys that a link would copy back
	}

	for _, prefix := range linked {
		// A key loops if the mirror writes it, the link copies it back, and the mirror reads it.
		if overlap(prefix, own.Into) && overlap(prefix, own.Prefix) && overlap(own.Into, own.Prefix) {
			return fmt.Errorf("%w: a link between the source and the target copies %q back to the source; "+
				"exclude these keys from the mirror, or link others", ErrOverlap, own.Into)
		}
	}
	return nil
}

// originsOf returns the ranges that the mirrored keys come from, directly or through other mirrors.
// own describes this mirror, and sourceRecords describe the mirrors that write into its source.
// originsOf returns an error if the keys come from the target range, which would be a cycle.
func originsOf(own *record, targetID string, sourceRecords []record) ([]origin, error) {
	origins := []origin{{Cluster: own.Source, Prefix: own.Prefix}}
	for _, r := range sourceRecords {
		if r.Promoted || !overlap(r.Into, own.Prefix) {
			continue
		}
		for _, o := range r.Origins {
			isSame := func(other origin) bool {
				return other.Cluster == o.Cluster && bytes.Equal(other.Prefix, o.Prefix)
			}
			if !slices.ContainsFunc(origins, isSame) {
				origins = append(origins, o)
			}
		}
	}

	inTargetRange := func(o origin) bool { return o.Cluster == targetID && overlap(o.Prefix, own.Into) }
	if slices.ContainsFunc(origins, inTargetRange) {
		return nil, fmt.Errorf("%w: the keys %q of the source are a copy of %q in the target",
			ErrOverlap, own.Prefix, own.Into)
	}
	return origins, nil
}
