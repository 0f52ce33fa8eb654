package main

import (
	goruntime "runtime"
	"testing"
)

func TestFewProcessors(t *testing.T) {
	defer goruntime.GOMAXPROCS(goruntime.GOMAXPROCS(0))
	for _, c := range []struct {
		has  int
		env  string
		want int
	}{{64, "", maxProcessors}, {2, "", 2}, {64, "64", 64}} {
		t.Setenv("GOMAXPROCS", c.env)
		goruntime.GOMAXPROCS(c.has)
		limitProcessors()
		if n := goruntime.GOMAXPROCS(0); n != c.want {
			t.Errorf("with %d, and GOMAXPROCS=%q: %d, want %d", c.has, c.env, n, c.want)
		}
	}
}
