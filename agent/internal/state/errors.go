package state

// NewerError reports a record that a newer picketd wrote.
type NewerError struct{ What string }

func (e *NewerError) Error() string {
	return e.What + " was written by a newer picketd: this one goes by what it understands of it, and stops nothing"
}
