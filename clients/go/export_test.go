package queen

// WaitingTransactions returns the number of calls that no sender has taken.
func WaitingTransactions(c *Client) int {
	c.committer.mu.Lock()
	defer c.committer.mu.Unlock()
	return len(c.committer.order.waiting)
}
