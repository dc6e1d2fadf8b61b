// Package bridge gives the module's other packages access to unexported parts of package queen.
package bridge

// Recurring is the key of a context value that marks the message of a recurring timer.
type Recurring struct{}

// Package queen sets these.
var (
	// Deliver turns a queen.Message into a *queen.Delivery.
	Deliver func(message any) (any, error)
	// Writes returns the body of a *queen.Delivery's transaction, its result and its steps, as JSON.
	Writes func(delivery any) (body, result, steps []byte, err error)
)
