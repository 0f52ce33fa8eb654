package checkcmd

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	goruntime "runtime"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/sets"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/convert"
)

// RefuseLostText makes the commands from kubectl below parent fail if they would read only a part of a manifest, or input beyond
// the limits.
func RefuseLostText(parent *cobra.Command) {
	for _, cmd := range parent.Commands() {
		RefuseLostText(cmd)
		readsFiles := cmd.Flags().Lookup("filename") != nil || cmd.Name() == "kustomize" || hasFileFlag(cmd)
		if !readsFiles || cmd.Name() == "check" { // check reads files as picketd does
			continue
		}
		next, files := cmd.PreRunE, &inputCheck{}
		cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
			err := files.check(cmd, args)
			if cmd.Name() == "diff" { // exit code 1 would mean a difference
				cmdutil.CheckDiffErr(err)
			}
			switch {
			case err != nil:
				return err
			case next != nil:
				return next(cmd, args)
			case cmd.PreRun != nil: // cobra calls it only for a command without PreRunE
				cmd.PreRun(cmd, args)
			}
			return nil
		}
	}
}

// inputCheck reads the manifests of a command before the command does. The command reports the files that cannot be read.
type inputCheck struct {
	pipes []*os.File // keeps them open until the command opens them by name
}

func (c *inputCheck) check(cmd *cobra.Command, args []string) error {
	if err := c.checkFileFlags(cmd); err != nil {
		return err
	}
	if cmd.Name() == "kustomize" {
		return checkKustomization(cmp.Or(append(args, ".")...), sets.New[string]())
	}
	if dir, _ := cmd.Flags().GetString("kustomize"); dir != "" {
		return checkKustomization(dir, sets.New[string]())
	}
	names, _ := cmd.Flags().GetStringSlice("filename")
	isProject, _ := convert.IsProject(names)
	if len(names) == 0 || isProject || cmd.Flags().Changed("raw") { // the conversion or the agent checks the text
		return nil
	}
	recursive, _ := cmd.Flags().GetBool("recursive")
	for i, name := range names {
		var err error
		switch {
		case name == "-":
			err = checkStdin()
		case isURL(name):
			http.DefaultClient.Transport = checkedDownloads{} // kubectl has no other way to see a download
		case isStream(name):
			names[i], err = c.checkPipe(name)
		default:
			err = checkFiles(name, recursive)
		}
		if err != nil {
			return err
		}
	}
	return cmd.Flags().Lookup("filename").Value.(pflag.SliceValue).Replace(names)
}

func checkStdin() error {
	data, err := peekStdin()
	if err != nil {
		return err
	}
	return checkStream(stdinName, data)
}

// checkPipe returns the name of another pipe with the same content.
func (c *inputCheck) checkPipe(name string) (string, error) {
	data, readable, err := c.readAhead(name)
	if err != nil {
		return "", err
	}
	return readable, checkStream(name, data)
}

// isStream reports whether reading a path consumes its content, as with a pipe or a terminal.
func isStream(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeCharDevice) != 0
}

// readAhead returns the content of a file, and a path from which the command can read it again.
func (c *inputCheck) readAhead(path string) (data []byte, readable string, err error) {
	if !isStream(path) {
		data, err = cli.PeekFile(path)
		return data, path, err
	}
	if goruntime.GOOS == "windows" { // it has no /dev/fd
		return nil, path, nil
	}

	data, err = cli.ReadInputFile(path)
	if err != nil {
		return nil, path, err
	}
	pipe, err := pipeWith(data)
	if err != nil {
		return nil, path, err
	}
	c.pipes = append(c.pipes, pipe)
	return data, fmt.Sprint("/dev/fd/", pipe.Fd()), nil
}

// checkFiles checks a file, a directory, or the matches of a pattern.
func checkFiles(name string, recursive bool) error {
	matches := []string{name}
	if _, err := os.Stat(name); err != nil {
		matches, _ = filepath.Glob(name)
	}
	for _, match := range matches {
		paths, _ := findManifests(match, recursive)
		for _, path := range paths {
			data, err := cli.PeekFile(path)
			if err != nil {
				return err
			}
			if err := checkStream(path, data); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkedDownloads is the transport for the URLs of -f.
type checkedDownloads struct{}

func (checkedDownloads) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil || response.StatusCode != http.StatusOK {
		return response, err
	}
	defer response.Body.Close()
	data, err := cli.ReadInput("the manifest", response.Body, cli.MaxInput)
	if err != nil {
		return nil, err
	}
	if err := checkStream("the manifest", data); err != nil {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(data))
	return response, nil
}
