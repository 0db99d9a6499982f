package mux

// creditQueue is a heap of the senders that wait for the connection's credit. The sender of the oldest message comes first,
// so that bodies are completed in order, instead of all at the end.
//
// Invariant: the queue of each sender in it points to it, and queueIndex is that sender's position.
type creditQueue []*sender

func (q creditQueue) Len() int { return len(q) }

func (q creditQueue) Less(i, j int) bool { return q[i].ticket < q[j].ticket }

func (q creditQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].queueIndex = i
	q[j].queueIndex = j
}

func (q *creditQueue) Push(element any) {
	s := element.(*sender)
	s.queue = q
	s.queueIndex = len(*q)
	*q = append(*q, s)
}

func (q *creditQueue) Pop() any {
	last := len(*q) - 1
	s := (*q)[last]
	s.queue = nil
	(*q)[last] = nil
	*q = (*q)[:last]
	return s
}
