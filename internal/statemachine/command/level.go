package command

// Level is a feature level. It defines which entries the log may contain, and what applying them
// does. A cluster's level is part of the replicated state, and never decreases. Beyond [MinLevel],
// it is raised only when all members support the next level, so that no member receives an entry
// that it does not support.
type Level struct {
	Number uint64
	Since  string // the first version of Skiff that supports it
	Brings string // a description for users

	// The highest kinds that an entry may use at this level. Kinds are numbered in the order of
	// their introduction.
	Kind      Kind
	Condition ConditionKind
	Op        OpKind
}

// Levels are the feature levels that a program supports, from level 1 on.
type Levels []Level

// SupportedLevels lists the feature levels. A new kind of command, condition or operation needs a
// new level. So does any change to the effect of an existing kind, including its limits. The state
// machine enables the new behavior only from that level on. Each change takes the next level, so
// that the log of any commit replays alike.
//
// A level must never change. Until the cluster reaches a later level, every entry must have the
// same effect as before, because stored logs have such entries, and so do nodes that are not
// upgraded yet.
var SupportedLevels = Levels{
	{1, "0.1.0", "the first release", KindLocation, CondValue, OpAppend},
	{2, "0.2.0", "watch cursors that detect a rollback of the cluster", KindLocation, CondValue, OpAppend},
	{3, "0.2.0", "outboxes and other extensions without the admin permission", KindLocation, CondValue, OpAppend},
	{4, "0.2.0", "leases, TTLs and locks", KindLocation, CondValue, OpAppend},
	{5, "0.7.0", "the create permission, and commits across regions", KindLocation, CondValue, OpAppend},
	{6, "0.20.0", "all members run 0.20.0 or later", KindLocation, CondValue, OpAppend},
	{7, "0.20.0", "timed-out writes that cannot overwrite later ones", KindSessionAccess, CondValue, OpAppend},
	{8, "0.20.0", "the log enforces roles without an admin", KindSessionAccess, CondValue, OpAppend},
	{9, "0.20.0", "keys that know their TTL", KindSessionAccess, CondLease, OpAppend},
	{10, "0.20.0", "secondary indexes of tables", KindSessionAccess, CondLease, OpAppend},
	{11, "0.21.0", "all members run 0.21.0 or later", KindSessionAccess, CondLease, OpAppend},
	{12, "0.21.0", "compression of large values", KindSessionAccess, CondLease, opCompressed},
}

// LevelUserExtensions is the first level at which a key in an extension named user/… requires only
// the permissions for the user key with the same bytes, and not the admin permission. See
// keyspace.UserExtension.
const LevelUserExtensions = 3

// LevelLeases is the first level at which every leader expires leases, and at which attaching a key
// to a lease requires only the permission for that key.
const LevelLeases = 4

// LevelCreate is the first level at which roles can have the create permission, and at which that
// permission suffices for a write that only creates keys.
const LevelCreate = 5

// LevelOrder is the first level at which a command can have an [Order], and at which permissions
// can change under a session.
const LevelOrder = 7

// LevelRoles is the first level at which an entry needs its caller's permissions although no role is
// an admin.
const LevelRoles = 8

// LevelExpiry is the first level at which the header of a stored value names its lease and its
// expiry, and at which [ExpiryCheck] and [KeepExpiry] have an effect.
const LevelExpiry = 9

// LevelIndexes is the first level at which writes maintain secondary indexes, and at which the
// records of an index require only the permissions for its table. See package indexing.
const LevelIndexes = 10

// MinLevel is the lowest level at which this version serves: the highest level of the latest
// release, so that a rollback to that release stays possible. A new leader raises its cluster to
// MinLevel without asking the members. Lower levels matter only for the replay of stored logs.
const MinLevel = 10

// Min returns [MinLevel], or the highest level of a simulated version that lacks it.
func (l Levels) Min() Level { return l[min(MinLevel, len(l))-1] }

// LevelCompression is the first level at which the log and the state can hold compressed values.
// See [Compress].
const LevelCompression = 12

// Latest returns the highest level.
func (l Levels) Latest() Level { return l[len(l)-1] }

// LowestFor returns the lowest feature level that supports a command of kind k with these writes.
// If no level does, it returns the latest level plus 1. Kinds of commands, conditions and
// operations are numbered in the order of their introduction, and a level lists the highest that it
// allows.
func (l Levels) LowestFor(k Kind, writes ...Write) uint64 {
	var highestCondition ConditionKind
	var highestOp OpKind
	for _, w := range writes {
		for i := range w.Conditions {
			highestCondition = max(highestCondition, w.Conditions[i].Kind)
		}
		for i := range w.Ops {
			highestOp = max(highestOp, w.Ops[i].Kind)
			if w.Ops[i].Compressed {
				highestOp = max(highestOp, opCompressed)
			}
		}
	}
	for _, level := range l {
		if k <= level.Kind && highestCondition <= level.Condition && highestOp <= level.Op {
			return level.Number
		}
	}
	return l.Latest().Number + 1
}
