package protocol

// A client with several watches on a connection waits for all of them with MethodPoll, so that a
// change costs a few requests instead of one per watch.
//
// A watch is opened by MethodWatch. If the reply has Shared set, the client may resume the watch
// in a PollRequest. Each resumption yields exactly one result, in the reply to any MethodPoll
// request of the connection. The watch then pauses until it is resumed again, so a slow consumer
// stops only its own watch. The client never cancels such a request, because the reply may carry
// results. If a request fails, the client reopens all resumed watches under new IDs.
//
// Only small results are shared. The client fetches a large result, or an error, with MethodWatch.

// MaxPolls is the number of MethodPoll requests that may wait per connection. The node answers
// further requests at once, without results. With a single request, a result that narrowly missed
// a reply would wait for a whole round trip.
const MaxPolls = 8

// PollRequest resumes watches, and waits for results of any resumed watch of the connection.
type PollRequest struct {
	IDs   []uint64 // the watches to resume; may be empty
	After []uint64 // for each ID, the log index up to which the client has all changes
}

// PollReply carries the results of some resumed watches. It may be empty.
type PollReply struct {
	Results []PollResult
	// Separate lists the watches whose next request must be a MethodWatch request: the result is
	// large or an error, or the node does not know the watch.
	Separate []uint64
}

// PollResult is the result that one or more watches have in common.
type PollResult struct {
	IDs   []uint64
	Reply []byte // an encoded WatchReply
}
