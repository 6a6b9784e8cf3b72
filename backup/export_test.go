package backup

// Nowhere is the transport of a node without others.
type Nowhere = noNetwork
