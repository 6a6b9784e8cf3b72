package readmodel

// mutation removes a condition of the code, or a guarantee of raft. A counterexample for it shows
// that the condition is necessary, and that the model is detailed enough to tell.
type mutation string

const unchanged mutation = ""

// Mutations of the follower: Transport.Follows and voucher.vouchFor.
const (
	noFollowerTermCheck mutation = "Follows does not check raft's term"
	noLatestLeaderCheck mutation = "Follows does not check the latest leader"
	noFollowerChecks    mutation = "Follows checks neither the term nor the leader"
	appliedIndexLast    mutation = "vouchFor reads the applied index after the term"
	termFalls           mutation = "a follower's term can fall"
)

// Mutations of Raft.VouchedIndex and Replica.serveVouchedRead.
const (
	noFirstVouchCheck   mutation = "VouchedIndex does not check the term before the index"
	noVouchTermMatch    mutation = "VouchedIndex accepts a vouch for any term"
	noLeaderOrTermMatch mutation = "a vouch may be for any leader and any term"
	noMajorityCheck     mutation = "VouchedIndex does not check the majority"
	nonvoterCounts      mutation = "VouchedIndex counts a nonvoter"
	noLastVouchCheck    mutation = "VouchedIndex does not check the term at the end"
	noReplacedCheck     mutation = "serveVouchedRead accepts a replaced process"
)

// Mutations of a round of heartbeats, and of what all kinds of reads share.
const (
	oldAcksCount     mutation = "a round counts replies to earlier heartbeats"
	noLastRoundCheck mutation = "a round does not check the term at the end"
	lateReadJoins    mutation = "a read joins a request or round that has begun" // syncutil.Coalescer
	noReadyCheck     mutation = "a leader serves reads before it is ready"
	committedConfig  mutation = "the majority is of the committed configuration"
)

// Mutations of lease reads.
const (
	leaseDuringTransfer mutation = "the lease is valid during a transfer"
	leaseAfterTransfer  mutation = "the lease is valid again after an unanswered TimeoutNow"
	staleTransferFlag   mutation = "the transfer flag outlives its term"
	restartedNodeVotes  mutation = "a restarted node votes at once"
	stickyNodeCampaigns mutation = "a sticky node campaigns"
	noLastLeaseCheck    mutation = "leaseIndex does not check the term at the end"
	markedReplyCounts   mutation = "the lease counts a request that is not binding"
	markEndsPromise     mutation = "a request that is not binding ends an earlier promise"
)
