package runtime

import (
	"fmt"
	"slices"

	"github.com/picketd/picket/runtime/internal/image"
)

// initPath is where Docker mounts its init process. Some entrypoints look for it there.
const initPath = "/sbin/docker-init"

// withInit returns the configuration with which a container's command runs below "picket-logger --init".
func (c Config) withInit(ctr ContainerConfig, img *image.Unpacked) (ContainerConfig, error) {
	if c.LoggerPath == "" {
		return ctr, fmt.Errorf("%w: an init process requires picket-logger: set runtime.loggerPath", ErrConfig)
	}
	command := commandLine(ctr, img)
	if len(command) == 0 {
		return ctr, nil // specProcess reports that
	}

	ctr.Command, ctr.Args = []string{initPath, "--init"}, command
	ctr.Mounts = append(slices.Clone(ctr.Mounts), Mount{Source: c.LoggerPath, Destination: initPath, ReadOnly: true})
	return ctr, nil
}
