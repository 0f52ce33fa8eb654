package lab

import "syscall"

// HangContainerd freezes containerd, so that it accepts calls and answers none, or lets it continue. Containers and the agent keep running.
func (h *Host) HangContainerd(hang bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if hang {
		return h.containerd.Signal(syscall.SIGSTOP)
	}
	return h.containerd.Signal(syscall.SIGCONT)
}
