//go:build !linux

package main

import "context"

// picketd runs only on Linux, so its process is never visible here.

func (*connection) agentPID(context.Context) int { return 0 }

func isGone(int) bool { return true }

func isZombie(int) bool { return false }
