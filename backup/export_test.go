package backup

// Nowhere is a transport without a network.
type Nowhere = noNetwork
