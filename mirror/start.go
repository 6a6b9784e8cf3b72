package mirror

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/backlog"
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/link"
)

// replicator is the state of one run of a mirror.
type replicator struct {
	source  *skiff.DB
	target  Target
	options Options
	mapping keyMapping
	limits  skiff.Limits  // the target's limits
	limiter *rate.Limiter // enforces Options.Rate

	initialRecord   record    // template for the record when this run claims the range
	record          record    // the record that the target holds
	recordsAtStart  []record  // the records that overlap Into, before this run waited for its source
	ownsRange       bool      // this run owns the range, and is its only writer
	needsComparison bool      // a comparison must precede following
	hasCompared     bool      // this run has completed a comparison
	refusedCursor   bool      // the source has returned ErrCursor, and the record does not say so yet
	goalVersion     uint64    // with Once: the source's version at the start of the run
	startedAt       time.Time // taken just before goalVersion was read

	buffered *changeBuffer    // commits since the last comparison; nil once follow has taken them
	catchUp  *backlog.CatchUp // selects old commits, which are written at low priority

	currentOrigins atomic.Pointer[[]origin] // latest result of watchOrigins
	deniedAt       time.Time                // the source's last denial; only for findOrigins

	saveStart    atomic.Pointer[time.Time] // start of the save in progress; nil if idle
	writeRefusal atomic.Pointer[error]     // why the target refuses writes; nil if it accepts them

	mu       sync.Mutex // guards progress; held during OnProgress
	progress Status
}

// startTimeout limits the duration of the startup checks.
const startTimeout = 30 * time.Second

// start runs all checks that need no write, and then takes over from any earlier run.
func start(ctx context.Context, source *skiff.DB, target Target, o Options) (*replicator, error) {
	preparing, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	if o.Into == nil {
		o.Into = o.Prefix
	}
	recordsAtStart, err := overlappingRecords(preparing, target, o.Into)
	if err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}

	m, err := prepare(preparing, source, target, o)
	for reopen.MayHelp(err) && preparing.Err() == nil {
		m, err = prepare(preparing, source, target, o)
	}
	if err != nil {
		return nil, err
	}

	m.recordsAtStart = recordsAtStart
	return m, m.resume(ctx)
}

// prepare applies the defaults, and checks size limits, read access to the source, overlaps with
// other mirrors, and replication cycles. It writes nothing.
func prepare(ctx context.Context, source *skiff.DB, target Target, o Options) (*replicator, error) {
	if o.MaxDeleted == 0 {
		o.MaxDeleted = 0.1
	}
	needsComparison := o.Compare // resume adds what OnDifference implies
	o.Compare = o.Compare || o.OnDifference != Stop

	mapping, err := newKeyMapping(o)
	if err != nil {
		return nil, err
	}
	m := &replicator{
		source:          source.WithConsistency(skiff.LinearizableReads),
		target:          target,
		options:         o,
		mapping:         mapping,
		needsComparison: needsComparison,
		limiter:         rate.NewLimiter(rate.Inf, 0),
		catchUp:         backlog.NewCatchUp(),
	}
	if o.Rate > 0 {
		burst := min(max(o.Rate/10, 1<<10), 1<<30) // the bytes of 0.1 s, between 1 KiB and 1 GiB
		m.limiter = rate.NewLimiter(rate.Limit(o.Rate), int(burst))
	}

	if m.limits, err = target.limits(ctx); err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}
	if err := m.checkLimits(ctx); err != nil {
		return nil, err
	}

	sourceID, err := m.probeSource(ctx)
	if err != nil {
		return nil, fmt.Errorf("source: %w", err)
	}
	m.initialRecord = record{
		Source:  sourceID,
		Prefix:  o.Prefix,
		Into:    o.Into,
		Exclude: mapping.exclude,
		Every:   o.Every,
		Run:     rand.Text(),
		Copying: true,
	}

	targetRecords, err := target.loadAll(ctx)
	if err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}
	if err := checkTargetOverlap(&m.initialRecord, targetRecords); err != nil {
		return nil, err
	}

	for _, r := range targetRecords { // each run of a periodic mirror would repeat a denied request
		if o.Every > 0 && r.Source == sourceID && bytes.Equal(r.Into, o.Into) {
			m.deniedAt = r.DeniedAt
		}
	}
	m.initialRecord.Origins, err = m.findOrigins(ctx)
	m.initialRecord.DeniedAt = m.deniedAt
	return m, err
}

// probeSource returns the source's cluster ID, and sets startedAt and goalVersion to the current
// time and the source's current version. It fails if any mirrored key range is unreadable.
func (m *replicator) probeSource(ctx context.Context) (id string, err error) {
	m.startedAt = time.Now()
	s, err := m.source.WithContext(ctx).GetSnapshot()
	if err != nil {
		return "", err
	}
	defer s.Release()

	for _, section := range m.mapping.copiedSections() {
		it := s.NewIterator(&section.keys, nil)
		it.First()
		err := it.Error()
		it.Release()
		if err != nil {
			return "", err
		}
	}

	cursor, err := s.Cursor(ctx)
	if err != nil {
		return "", err
	}
	id, m.goalVersion, err = splitCursor(cursor)
	return id, err
}

// checkLimits returns an error if the largest write that the source accepts might not fit into the
// target. A mirrored write is larger than the original if Options.Into lengthens its keys, and
// because it also updates the mirror's progress record.
func (m *replicator) checkLimits(ctx context.Context) error {
	source, err := m.source.Cluster().Limits(ctx)
	if err != nil {
		return fmt.Errorf("source: %w", err)
	}

	// The mirror owns its range in the target, and an owner's writes may exceed the target's limits
	// by these margins; see skiff.DB.Owners.
	const (
		keyMargin          = 1 << 10 // bytes added to MaxKeySize
		batchMarginDivisor = 8       // MaxBatchSize grows by 1/8
		uncountedGrowth    = 64      // prefix bytes per key that MaxBatchSize does not count
	)
	const (
		smallestPair = 17      // bytes that a key-value pair counts at least
		recordSize   = 4 << 10 // allowance for the mirror's record, which is in the same batch
	)

	target := m.limits
	keyGrowth := len(m.options.Into) - len(m.options.Prefix)
	maxPairs := source.MaxBatchSize / smallestPair
	largestBatch := source.MaxBatchSize + maxPairs*max(keyGrowth-uncountedGrowth, 0) + recordSize

	for _, limit := range []struct {
		name            string
		needed, allowed int
	}{
		{name: "MaxKeySize", needed: source.MaxKeySize + keyGrowth, allowed: target.MaxKeySize + keyMargin},
		{name: "MaxValueSize", needed: source.MaxValueSize, allowed: target.MaxValueSize},
		{
			name:    "MaxBatchSize",
			needed:  largestBatch,
			allowed: target.MaxBatchSize + target.MaxBatchSize/batchMarginDivisor,
		},
	} {
		if limit.needed > limit.allowed {
			return fmt.Errorf("%w: the source accepts larger writes than the target; raise %s in the target by %d",
				skiff.ErrTooLarge, limit.name, limit.needed-limit.allowed)
		}
	}
	return nil
}

// resume loads the record (position and state) that an earlier call of Run has left in the target,
// checks that this run may continue from it, and becomes the range's only writer. If there is no
// record, or [Promote] has made the copy writable, it only requests a comparison of both sides. The
// comparison then claims the range.
func (m *replicator) resume(ctx context.Context) error {
	for {
		var err error
		m.record, err = m.target.load(ctx, m.initialRecord.Into)
		if err != nil && !errors.Is(err, ErrNoMirror) {
			return err
		}
		if err := m.dropExpiredConsent(ctx); err != nil {
			return err
		}

		if m.record.stored == nil { // the target has no record
			m.needsComparison = true
			return nil
		}
		if err := m.checkPromoted(); err != nil {
			return err
		}
		if !m.record.sameSelection(&m.initialRecord) && !m.options.Compare {
			return fmt.Errorf("%w: %q without %q", ErrChanged, m.record.Prefix, m.record.Exclude)
		}

		m.needsComparison = m.needsComparison || m.record.Promoted || m.record.Diverged ||
			m.record.Source != m.initialRecord.Source || !m.record.sameSelection(&m.initialRecord) ||
			m.choiceNeedsComparison()
		if m.record.Promoted { // not owned; claimRange takes the range later
			return nil
		}

		if err := m.checkTakeover(ctx, &m.record); err != nil {
			return err
		}

		next := m.record
		next.Run = m.initialRecord.Run // the run ID that owns the range
		next.Every = m.initialRecord.Every
		next.Origins = m.initialRecord.Origins
		next.DeniedAt = m.initialRecord.DeniedAt
		err = m.retryWhileFull(ctx, func() error { return m.save(ctx, nil, next, false /* lowPriority */) })
		if !errors.Is(err, ErrTakenOver) {
			return err
		}
		// The previous run wrote concurrently; retry.
	}
}

// checkPromoted returns ErrPromoted if the copy was promoted, and this run may not undo that.
func (m *replicator) checkPromoted() error {
	if !m.record.Promoted {
		return nil
	}

	unconfirmed := m.dropRepeatedConsent(m.initialRecord.Source)
	if m.options.OnDifference != Stop {
		return nil
	}
	return explainRepeatedConsent(unconfirmed, fmt.Errorf("%w: %q; to make it a copy again, "+
		"choose to merge (keep keys that the source lacks) or to replace (delete them)", ErrPromoted, m.record.Into))
}

// deniedInterval is how long findOrigins skips its check after a denial, which the source logs.
const deniedInterval = time.Hour

// findOrigins returns the ranges that the source's keys come from. It returns an error for a
// replication cycle: if they come from the target, through mirrors or an active-active link. Without
// the admin permission at the source, cycles go undetected.
func (m *replicator) findOrigins(ctx context.Context) ([]origin, error) {
	targetID, err := m.target.id(ctx)
	if err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}

	sourceRecords, permitted, err := m.loadSourceRecords(ctx)
	if err != nil {
		return nil, fmt.Errorf("source: %w", err)
	}

	if target, ok := m.target.(cluster); ok && permitted {
		linked, err := link.Linked(ctx, m.source, target.db)
		if err != nil && !errors.Is(err, skiff.ErrDenied) {
			return nil, err
		}
		if err := checkLinked(&m.initialRecord, linked); err != nil {
			return nil, err
		}
	}

	return originsOf(&m.initialRecord, targetID, sourceRecords)
}

// loadSourceRecords returns the records of the mirrors that write into the source, if it permits that.
func (m *replicator) loadSourceRecords(ctx context.Context) (records []record, permitted bool, err error) {
	if time.Since(m.deniedAt).Abs() < deniedInterval {
		// watchOrigins still needs a request, to notice that the source was replaced.
		s, err := m.source.WithContext(ctx).GetSnapshot()
		if err == nil {
			s.Release()
		}
		return nil, false, err
	}

	records, err = Cluster(m.source).loadAll(ctx)
	if errors.Is(err, skiff.ErrDenied) {
		m.deniedAt = time.Now()
		return nil, false, nil
	}
	return records, err == nil, err
}

// save writes a batch, which may be nil, atomically with next, the mirror's new position and state.
// It returns ErrTakenOver unless the target still holds m.record. After a successful save, this run
// owns the range.
func (m *replicator) save(ctx context.Context, data batch, next record, lowPriority bool) error {
	last := &m.record
	if last.stored == nil { // the target has no record yet
		last = nil
	}

	begun := time.Now()
	m.saveStart.Store(&begun) // lets pollStatus report a slow target
	defer m.saveStart.Store(nil)
	if err := m.target.save(ctx, data, last, &next, lowPriority); err != nil {
		return err
	}

	m.record = next
	m.ownsRange = true
	return nil
}

// detectPromotion turns ErrTakenOver into ErrPromoted if a promotion caused it.
func (m *replicator) detectPromotion(ctx context.Context, err error) error {
	if errors.Is(err, ErrTakenOver) {
		r, readErr := m.target.load(ctx, m.initialRecord.Into)
		markedPromoted := readErr == nil && r.Promoted
		recordRemoved := errors.Is(readErr, ErrNoMirror) // that is how a LevelDB target is promoted
		if markedPromoted || recordRemoved {
			return fmt.Errorf("%w: %q", ErrPromoted, m.initialRecord.Into)
		}
	}
	return err
}
