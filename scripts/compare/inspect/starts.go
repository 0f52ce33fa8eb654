package main

import (
	"os"
	"time"
)

// countStarts counts its starts in each directory of the arguments. After the first start that counter has seen, it crashes.
func countStarts(counter string) {
	starts := map[string]int{}
	for _, dir := range os.Args[1:] {
		earlier, _ := os.ReadFile(dir + "/starts") // it is missing at first
		if err := os.WriteFile(dir+"/starts", append(earlier, '.'), 0o644); err == nil {
			starts[dir] = len(earlier) + 1
		}
	}
	when := map[int]string{1: "start", 2: "crash", 3: "reboot", 4: "update"}[starts[counter]]
	for _, dir := range os.Args[1:] {
		put("after the "+when+", starts in "+dir, starts[dir])
	}
	put("after the "+when+", variables", os.Getenv("CHANGED")+","+os.Getenv("REMOVED"))
	if when == "start" {
		os.Exit(1)
	}
	time.Sleep(time.Hour)
}
