package runtimetest

import "os"

// Tests, labs and the agents that they start must not use the registry logins of the machine, nor run its credential helpers.
func init() {
	if err := os.Setenv("DOCKER_CONFIG", "/nonexistent"); err != nil {
		panic(err)
	}
}
