package kubectlcmd

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/kubectl/pkg/cmd/cp"
	"k8s.io/kubectl/pkg/cmd/exec"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	utilexec "k8s.io/utils/exec"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// archiveHeadSize is enough for the first header of an archive, also with a long name.
const archiveHeadSize = 16 << 10

// FailIncompleteCopies makes `picket cp` fail if it has not copied its source from a container. kubectl exits at the end of tar's archive,
// before the exit code of tar arrives.
func FailIncompleteCopies(root *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams) {
	f = cmdutil.NewFactory(cmdutil.NewMatchVersionFlags(f)) // it adds the API version that an exec needs

	cli.MustFind(root, "cp").Run = func(cmd *cobra.Command, args []string) {
		o := cp.NewCopyOptions(streams)
		o.Container = cmdutil.GetFlagString(cmd, "container")
		o.NoPreserve = cmdutil.GetFlagBool(cmd, "no-preserve")
		o.MaxTries = cmdutil.GetFlagInt(cmd, "retries")
		cmdutil.CheckErr(o.Complete(f, cmd, args))
		cmdutil.CheckErr(o.Validate())

		d := &download{RemoteExecutor: o.Executor, source: args[0]}
		o.Executor = d
		cmdutil.CheckErr(o.Run())
		d.wait()
	}
}

// download runs the commands of a copy in the container, and checks those that send an archive.
type download struct {
	exec.RemoteExecutor
	source string // as the user has written it

	// running counts tar. With --retries, kubectl starts tar again after the archive has broken off.
	running sync.WaitGroup
	archive *io.PipeWriter // to kubectl, which unpacks it; set before the first byte is written
	head    []byte         // the beginning of the archive
}

// Execute implements exec.RemoteExecutor. It ends the program if a download fails.
func (d *download) Execute(
	address *url.URL, config *rest.Config, stdin io.Reader, stdout, stderr io.Writer, tty bool, sizes remotecommand.TerminalSizeQueue,
) error {
	archive, isDownload := stdout.(*io.PipeWriter)
	if !isDownload {
		return d.RemoteExecutor.Execute(address, config, stdin, stdout, stderr, tty, sizes)
	}

	d.running.Add(1)
	defer d.running.Done()
	d.archive = archive

	var messages bytes.Buffer
	err := d.RemoteExecutor.Execute(address, config, stdin, d, io.MultiWriter(stderr, &messages), tty, sizes)
	if err == nil || hasOnlyChanged(err, messages.String()) {
		err = d.checkSource()
	}
	if err != nil {
		cmdutil.CheckErr(fmt.Errorf("cannot copy %s: %s", d.source, err.Error())) // an unwrapped exit code would become picket's own
	}
	return nil
}

// Write passes a part of the archive on. It discards the padding, which kubectl does not read.
func (d *download) Write(p []byte) (int, error) {
	d.head = append(d.head, p[:min(len(p), archiveHeadSize-len(d.head))]...)

	_, _ = d.archive.Write(p) // it fails only after wait has closed the pipe
	return len(p), nil
}

// wait waits for the end of tar, after kubectl has unpacked the archive.
func (d *download) wait() {
	if d.archive == nil { // it was an upload
		return
	}
	_ = d.archive.Close() // it cannot fail
	d.running.Wait()
}

// checkSource returns an error if the archive has nothing that kubectl unpacks. With --retries, a shell hides the exit code of tar.
func (d *download) checkSource() error {
	header, err := tar.NewReader(bytes.NewReader(d.head)).Next()
	switch {
	case errors.Is(err, io.EOF):
		return errors.New("tar in the container has sent no file")
	case err == nil && header.Typeflag == tar.TypeSymlink:
		return fmt.Errorf("it is a symbolic link: copy its target, %q", header.Linkname)
	}
	return nil
}

// hasOnlyChanged reports whether GNU tar has copied everything, but a file has changed meanwhile, as a log does. The exit code alone does
// not show that: BusyBox has the same code for all errors.
func hasOnlyChanged(err error, messages string) bool {
	exit, ok := errors.AsType[utilexec.ExitError](err)
	return ok && exit.ExitStatus() == 1 && strings.Contains(messages, "file changed as we read it")
}
