package checkcmd

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	goruntime "runtime"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/sets"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/convert"
)

// RefuseLostText makes the commands from kubectl below parent fail if they would read only a part of a manifest.
func RefuseLostText(parent *cobra.Command) {
	for _, cmd := range parent.Commands() {
		RefuseLostText(cmd)
		readsManifests := cmd.Flags().Lookup("filename") != nil || cmd.Name() == "kustomize"
		if !readsManifests || cmd.Name() == "check" { // check reads files as picketd does
			continue
		}
		next, input := cmd.PreRunE, &inputCheck{}
		cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
			err := input.check(cmd, args)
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
			err = checkStream(stdinName, peekStdin())
		case isURL(name):
			http.DefaultClient.Transport = checkedDownloads{} // kubectl has no other way to see a download
		case isPipe(name):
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

// checkPipe returns the name of another pipe with the same content.
func (c *inputCheck) checkPipe(name string) (string, error) {
	if goruntime.GOOS == "windows" { // it has no /dev/fd
		return name, nil
	}
	data, err := os.ReadFile(name)
	if err != nil {
		return "", err
	}
	pipe, err := pipeWith(data)
	if err != nil {
		return "", err
	}
	c.pipes = append(c.pipes, pipe)
	return fmt.Sprint("/dev/fd/", pipe.Fd()), checkStream(name, data)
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
			if err := checkStream(path, readRegular(path)); err != nil {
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
	data, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	if err := checkStream("the manifest", data); err != nil {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(data))
	return response, nil
}
