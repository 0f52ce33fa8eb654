package checkcmd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/convert"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/text/plaintext"
)

// ManifestInput holds the manifests passed with -f, as `picket check` reads them. kubectl's own commands silently drop duplicate fields and
// objects, and their errors lack detail.
type ManifestInput struct {
	streams   genericiooptions.IOStreams
	files     []manifest.CheckedFile
	hasUnread bool // some manifests are not in files
	stdin     []byte
}

const stdinName = "stdin"

// AddManifestCheck makes the commands that write manifests check them first. If such a command or diff fails, its error is explained.
func AddManifestCheck(root *cobra.Command, streams genericiooptions.IOStreams) *ManifestInput {
	g := &ManifestInput{streams: streams}
	for _, name := range []string{"apply", "create", "replace", "diff"} {
		cli.MustFind(root, name).PreRunE = func(cmd *cobra.Command, _ []string) error {
			g.readManifests(cmd)
			serverSide, _ := cmd.Flags().GetBool("server-side")
			cmdutil.BehaviorOnFatal(func(message string, code int) {
				// With server-side apply, an object may have only some of its fields.
				if !serverSide || strings.Contains(message, wrongType) {
					fmt.Fprint(streams.ErrOut, cli.EscapeControls(g.explainError(message)))
				}
				cli.ExitWithMessage(g.correctLines(message), code)
			})
			if name == "diff" { // it writes nothing, and exit code 1 would mean a difference
				return nil
			}
			for _, f := range g.files {
				for _, advice := range chartAdvice(f.File) {
					fmt.Fprintln(streams.ErrOut, "Warning:", advice)
				}
			}
			return g.reportSilentChanges()
		}
	}
	return g
}

// readManifests reads the manifests. Unreadable files, pipes and URLs are left to the command; stdin is read here too.
func (g *ManifestInput) readManifests(cmd *cobra.Command) {
	names, _ := cmd.Flags().GetStringSlice("filename")
	recursive, _ := cmd.Flags().GetBool("recursive")
	if isProject, _ := convert.IsProject(names); isProject && slices.Contains([]string{"apply", "diff"}, cmd.Name()) {
		return // the command converts it, and reports an error
	}
	g.hasUnread = len(names) == 0 // a kustomization
	for _, name := range names {
		switch {
		case name == "-":
			g.stdin, _ = peekStdin() // inputCheck has reported an error
			g.files = append(g.files, manifest.Check(stdinName, g.stdin))
		case !strings.Contains(name, "://") && !isPipe(name):
			check := checkCommand{files: []string{name}, recursive: recursive}
			files, err := check.readFiles()
			g.files, g.hasUnread = append(g.files, files...), g.hasUnread || err != nil
		default:
			g.hasUnread = true
		}
	}
}

// reportSilentChanges warns about duplicate fields and objects and about documents that picketd would not read from a file. It returns an
// error if kubectl would alter a value.
func (g *ManifestInput) reportSilentChanges() error {
	for _, e := range g.allErrors() {
		switch {
		case e.Altered:
			return e
		case e.Twice:
			fmt.Fprintf(g.streams.ErrOut, "Warning: %v; the last one is used\n", e)
		case e.Dropped:
			fmt.Fprintf(g.streams.ErrOut, "Warning: %v\n", e)
		}
	}
	return nil
}

// peekStdin returns the content of stdin, and replaces os.Stdin by a pipe with the same content for the command.
func peekStdin() ([]byte, error) {
	data, err := cli.ReadInput(stdinName, os.Stdin, cli.MaxInput)
	if errors.Is(err, cli.ErrTooLarge) {
		return nil, err
	}
	if pipe, err := pipeWith(data); err == nil {
		os.Stdin = pipe
	}
	return data, nil
}

func pipeWith(data []byte) (*os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	go func() {
		_, _ = w.Write(data) // fails if the command ends earlier
		_ = w.Close()
	}()
	return r, nil
}

func (g *ManifestInput) allErrors() (errs manifest.Errors) {
	for _, f := range g.files {
		errs = append(errs, f.Errors...)
	}
	return errs
}

// IsWellFormed reports whether this command knows all objects and all their fields.
func (g *ManifestInput) IsWellFormed() bool {
	return !g.hasUnread && !slices.ContainsFunc(g.files, func(f manifest.CheckedFile) bool { return len(f.Errors)+len(f.File.Skipped) > 0 })
}

// Objects returns the objects as the command would apply them: those without a namespace get the command's. It returns nil unless all
// objects are well-formed.
func (g *ManifestInput) Objects(namespace string) (objects []manifest.Object) {
	if !g.IsWellFormed() {
		return nil
	}
	for _, f := range g.files {
		if namespace != metav1.NamespaceDefault { // which package manifest has filled in
			f = g.checkIn(namespace, f.Path)
		}
		if len(f.Errors) > 0 || len(f.File.Objects) == 0 {
			return nil
		}
		objects = append(objects, f.File.Objects...)
	}
	return objects
}

// checkIn reads a well-formed file again, with another default namespace. The result has no objects if that fails.
func (g *ManifestInput) checkIn(namespace, path string) manifest.CheckedFile {
	data := g.stdin
	if path != stdinName {
		data, _ = os.ReadFile(path)
	}
	var stream bytes.Buffer
	for decoder := yaml.NewYAMLToJSONDecoder(bytes.NewReader(plaintext.Decode(data))); ; {
		object := &unstructured.Unstructured{}
		if err := decoder.Decode(&object.Object); errors.Is(err, io.EOF) {
			return manifest.Check(path, stream.Bytes())
		} else if err != nil || object.IsList() {
			return manifest.CheckedFile{}
		}
		if len(object.Object) > 0 {
			object.SetNamespace(cmp.Or(object.GetNamespace(), namespace))
			_ = unstructured.UnstructuredJSONScheme.Encode(object, &stream) // it was JSON
		}
	}
}

// wrongType is in the error of encoding/json for a value of the wrong type.
const wrongType = "cannot unmarshal "

// unreadableError matches a JSON patch followed by the reason, and the errors of parsers and decoders, which lack the line or the key.
var unreadableError = regexp.MustCompile(`patch: Invalid value: |error parsing |` + wrongType)

// explainError returns the errors of `picket check` if err is hard to read.
func (g *ManifestInput) explainError(err string) (text string) {
	if !unreadableError.MatchString(err) {
		return ""
	}
	for _, e := range g.allErrors() {
		reason, isSyntax := strings.CutPrefix(e.Text, "yaml: ")
		if repeated := isSyntax && strings.Contains(err, reason); !e.Twice && !repeated {
			text += e.Error() + "\n"
		}
	}
	return text
}

var syntaxError = regexp.MustCompile(`(error parsing (.*): error converting YAML to JSON: yaml: line )(\d+): (.*)`)

// correctLines replaces the line numbers in kubectl's syntax errors, which count from the last "---", by those in the file. If the line in
// the file is unknown, the message says how the line is counted.
func (g *ManifestInput) correctLines(message string) string {
	return syntaxError.ReplaceAllStringFunc(message, func(found string) string {
		match := syntaxError.FindStringSubmatch(found)
		prefix, source, line, reason := match[1], match[2], match[3], match[4]
		if source == "STDIN" {
			source = stdinName
		}
		for _, e := range g.allErrors() {
			if e.Source == source && e.Text == "yaml: "+reason {
				return fmt.Sprintf("%s%d: %s", prefix, e.Line, reason)
			}
		}
		return prefix + line + " of the YAML document: " + reason
	})
}

var noMatch = regexp.MustCompile(`no matches for kind "([^"]*)" in version "([^"]*)"`)

// ExplainUnservedKinds explains what happens to objects whose kind is not served. kubectl's own text suggests installing it.
func ExplainUnservedKinds(err string) (text string) {
	var hints []string
	for _, match := range noMatch.FindAllStringSubmatch(err, -1) {
		kind, version := match[1], match[2]
		if instead := manifest.NotServed(version, kind); instead == "" {
			hints = append(hints, kind+": "+manifest.Skipped{APIVersion: version, Kind: kind}.Hint())
		} else if !strings.Contains(text, instead) {
			text += instead + "\n"
		}
	}
	if len(hints) > 0 {
		slices.Sort(hints)
		text += "Objects that require Kubernetes are skipped; all other objects are applied. " + strings.Join(slices.Compact(hints), ". ") + ".\n"
	}
	return text
}
