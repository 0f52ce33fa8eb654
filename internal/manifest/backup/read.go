package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"

	"github.com/picketd/picket/internal/text/plaintext"
)

// Parse decodes a backup, which may have a byte order mark. On a syntax error it also returns the content before the error.
func Parse(text []byte) (File, error) {
	text = plaintext.Decode(text)
	var file File
	err := json.Unmarshal(text, &file)
	if syntax := (*json.SyntaxError)(nil); errors.As(err, &syntax) {
		file = salvageFile(text)
	}
	return file, err
}

// salvageFile returns the fields and objects that are complete before a syntax error.
func salvageFile(text []byte) (file File) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	fields := map[string]json.RawMessage{}
	_, err := decoder.Token()
	for err == nil && decoder.More() {
		var token json.Token
		token, err = decoder.Token()
		name, _ := token.(string)
		if name == "objects" {
			file.Objects, err = salvageObjects(decoder)
			continue
		}
		var value json.RawMessage
		if err = errors.Join(err, decoder.Decode(&value)); err == nil {
			fields[name] = value
		}
	}
	head, _ := json.Marshal(fields) // the values are valid JSON
	_ = json.Unmarshal(head, &file) // the caller has the first error
	return file
}

func salvageObjects(decoder *json.Decoder) (objects []Object, err error) {
	if start, err := decoder.Token(); err != nil || start != json.Delim('[') {
		return nil, io.ErrUnexpectedEOF
	}
	for decoder.More() {
		var o Object
		if err := decoder.Decode(&o); err != nil {
			return objects, err
		}
		objects = append(objects, o)
	}
	_, err = decoder.Token()
	return objects, err
}
