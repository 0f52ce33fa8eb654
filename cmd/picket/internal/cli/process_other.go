//go:build !linux

package cli

import "context"

// picketd runs only on Linux, so its process is never visible here.

func (*Connection) AgentPID(context.Context) int { return 0 }

// IsGone reports whether a process no longer exists.
func IsGone(int) bool { return true }

// IsZombie reports whether a process has exited, but its parent has not collected it.
func IsZombie(int) bool { return false }
