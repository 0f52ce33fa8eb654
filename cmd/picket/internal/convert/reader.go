package convert

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/text/plaintext"
)

// projectReader follows the files of a project as compose-go will, and checks the limits on the way.
type projectReader struct {
	*budget
	files    map[string]*composeFile // by path
	services sets.Set[string]
}

type composeFile struct {
	path      string
	data      []byte // as it was read
	text      []byte // in UTF-8
	documents []map[string]any
}

func newProjectReader(b *budget) *projectReader {
	return &projectReader{budget: b, files: map[string]*composeFile{}, services: sets.New[string]()}
}

// read checks the files of a project, and all files that they refer to.
func (r *projectReader) read(paths []string, in scope) error {
	if _, err := r.merge(paths, in); err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(r.files)) { // it comes last, because it takes longest
		if errs := checkAsManifest(path, r.files[path].data); len(errs) > 0 {
			return errs
		}
	}
	return nil
}

// checkAsManifest applies the limits of manifests, and reports a syntax error as for a manifest.
func checkAsManifest(path string, data []byte) manifest.Errors {
	lacksKind := func(e manifest.Error) bool {
		return e.Field == "kind" || e.Field == "apiVersion" || isComposeDocument(e)
	}
	return slices.DeleteFunc(manifest.Check(path, data).Errors, lacksKind)
}

// open parses a file, unless it has done so before.
func (r *projectReader) open(path string) (*composeFile, error) {
	if file, ok := r.files[path]; ok {
		return file, nil
	}
	data, err := readLimited(path, maxComposeBytes)
	if err != nil {
		return nil, err
	}
	if err := r.spend(writtenBytes, len(data)); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	file := &composeFile{path: path, data: data, text: plaintext.Decode(data)}
	if err := decodelimit.Object.YAML(file.text); err != nil {
		if errs := checkAsManifest(path, data); len(errs) > 0 && errs[0].Line > 0 {
			return nil, errs
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	file.documents, err = r.parse(file.text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	r.files[path] = file
	return file, nil
}

// parse returns the documents up to the first one with a syntax error, which checkAsManifest reports.
func (r *projectReader) parse(text []byte) (documents []map[string]any, err error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var node yaml.Node
		if decoder.Decode(&node) != nil {
			return documents, nil
		}
		if err := fileDocuments.check(len(documents) + 1); err != nil {
			return nil, err
		}
		if err := r.checkNode("", &node); err != nil {
			return nil, err
		}
		clearResets(&node)
		var document any
		if err := node.Decode(&document); err != nil { // compose-go must not get a document that was not measured
			return nil, firstProblem(err)
		}
		documents = append(documents, mappingOf(document))
	}
}

// clearResets replaces the values with the tag !reset by null. compose-go does not decode them, so they may be invalid.
func clearResets(node *yaml.Node) {
	for _, child := range node.Content {
		clearResets(child)
	}
	if node.Tag == "!reset" {
		*node = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}
	}
}

// firstProblem shortens an error of the decoder that lists several problems.
func firstProblem(err error) error {
	if list, ok := errors.AsType[*yaml.TypeError](err); ok {
		return errors.New(list.Errors[0])
	}
	return err
}

// checkNode checks a value before it is decoded, which takes quadratic time for the keys of a mapping.
func (r *projectReader) checkNode(key string, node *yaml.Node) error {
	isMapping := node.Kind == yaml.MappingNode
	if isMapping {
		keys := mappingKeys
		if key == "services" {
			keys = serviceCount
		}
		if err := keys.check(len(node.Content) / 2); err != nil {
			return fmt.Errorf("line %d: %w", node.Line, err)
		}
	}
	for i, child := range node.Content {
		if isMapping && i%2 == 0 {
			key = child.Value
		} else if err := r.checkNode(key, child); err != nil {
			return err
		}
	}
	return r.spend(writtenValues, 1)
}

// merge checks the files of a project or an include, and returns their size after the merge.
func (r *projectReader) merge(paths []string, in scope) (merged size, err error) {
	for _, path := range paths {
		file, err := r.open(path)
		if err != nil {
			return size{}, err
		}
		if err := r.spend(loadedBytes, len(file.text)); err != nil {
			return size{}, fmt.Errorf("%s: %w", path, err)
		}
		for _, document := range file.documents {
			expanded, err := r.expand(file, document, in)
			if err != nil {
				return size{}, err
			}
			merged.add(expanded)
			if err := r.checkMerged(merged); err != nil {
				return size{}, fmt.Errorf("%s: %w", path, err)
			}
		}
	}
	return merged, nil
}

func (r *projectReader) checkMerged(merged size) error {
	err := errors.Join(serviceCount.check(len(r.services)), expandedValues.check(merged.values), expandedBytes.check(merged.bytes))
	if err != nil {
		return err
	}
	return r.load(merged)
}

// expand returns the size of a document with its includes and extends.
func (r *projectReader) expand(file *composeFile, document map[string]any, in scope) (size, error) {
	total, err := r.measure("", document, in)
	if err != nil {
		return size{}, fmt.Errorf("%s: %w", file.path, err)
	}
	if err := nameBytes.check(len(in.text(document["name"]))); err != nil { // it becomes the value of a variable
		return size{}, fmt.Errorf("%s: name: %w", file.path, err)
	}
	for _, item := range listOf(document["include"]) {
		if err := r.spend(copyCount, 1); err != nil {
			return size{}, fmt.Errorf("%s: %w", file.path, err)
		}
		included, err := r.include(item, in)
		if err != nil {
			return size{}, err
		}
		total.add(included)
	}
	for _, section := range serviceSections {
		for name, service := range mappingOf(document[section]) {
			r.services.Insert(name)
			inherited, err := r.extend(file, mappingOf(service)["extends"], in, 0)
			if err != nil {
				return size{}, err
			}
			total.add(inherited)
		}
	}
	return total, nil
}

// serviceSections are the top-level keys whose items compose-go expands like services.
var serviceSections = []string{"services", "jobs"}

// include returns the size of an item of the key include.
func (r *projectReader) include(item any, in scope) (size, error) {
	options := mappingOf(item)
	if options == nil {
		options = map[string]any{"path": item}
	}
	paths := in.paths(options["path"])
	if len(paths) == 0 {
		return size{}, nil
	}
	dir := append(in.paths(options["project_directory"]), filepath.Dir(paths[0]))[0]
	envFiles := in.paths(options["env_file"])
	if len(envFiles) == 0 {
		envFiles = defaultEnvFiles(dir)
	}
	environment, err := r.addEnvFiles(in.environment, envFiles)
	if err != nil {
		return size{}, err
	}
	if err := r.spend(loadedBytes, bytesOf(environment)); err != nil {
		return size{}, fmt.Errorf("%s: %w", paths[0], err)
	}
	included, err := r.merge(paths, scope{dir, environment})
	if errors.Is(err, os.ErrNotExist) {
		return size{}, nil // compose-go reports it if it needs the file
	}
	return included, err
}

// extend returns the size of what a service inherits. depth is the number of services that extend this service.
func (r *projectReader) extend(file *composeFile, extends any, in scope, depth int) (inherited size, err error) {
	if extends == nil {
		return size{}, nil
	}
	options := mappingOf(extends)
	if options == nil {
		options = map[string]any{"service": extends}
	}
	if depth == 0 {
		err = r.spend(copyCount, 1)
	} else {
		err = copyCount.check(depth)
	}
	if err != nil {
		return size{}, fmt.Errorf("%s: %w", file.path, err)
	}
	if others := in.paths(options["file"]); len(others) > 0 {
		in = scope{filepath.Dir(others[0]), in.environment}
		file, err = r.openBase(others[0], in)
		if errors.Is(err, os.ErrNotExist) {
			return size{}, nil // compose-go reports it with the name of the service
		} else if err != nil {
			return size{}, err
		}
	}
	name := in.text(options["service"])
	for _, document := range file.documents {
		for _, section := range serviceSections {
			base := mappingOf(mappingOf(document[section])[name])
			if base == nil {
				continue
			}
			own, err := r.measure(section+"."+name, base, in)
			if err != nil {
				return size{}, fmt.Errorf("%s: %w", file.path, err)
			}
			further, err := r.extend(file, base["extends"], in, depth+1)
			if err != nil {
				return size{}, err
			}
			inherited.add(own)
			inherited.add(further)
		}
	}
	return inherited, nil
}

// openBase opens the file of an extends, which compose-go copies as a whole.
func (r *projectReader) openBase(path string, in scope) (*composeFile, error) {
	file, err := r.open(path)
	if err != nil {
		return nil, err
	}
	for _, document := range file.documents {
		if _, err := r.measure("", document, in); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return file, nil
}
