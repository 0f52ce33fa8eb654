// Command typecheck reports the errors that a build for another system would report, except those of the linker. It compiles nothing, so it
// takes seconds instead of minutes.
//
//	typecheck PACKAGE OS/ARCH...
package main

import (
	"log"
	"os"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 3 {
		log.Fatal("usage: typecheck PACKAGE OS/ARCH...")
	}
	for _, platform := range os.Args[2:] {
		system, architecture, _ := strings.Cut(platform, "/")
		config := &packages.Config{
			Mode: packages.LoadAllSyntax, // with less, go list would compile the dependencies
			Env:  append(os.Environ(), "GOOS="+system, "GOARCH="+architecture),
		}
		loaded, err := packages.Load(config, os.Args[1])
		if err != nil {
			log.Fatalf("cannot load %s for %s: %v", os.Args[1], platform, err)
		}
		if len(loaded) == 0 || packages.PrintErrors(loaded) > 0 {
			log.Fatalf("%s does not compile for %s", os.Args[1], platform)
		}
	}
}
