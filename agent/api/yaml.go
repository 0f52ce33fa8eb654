package api

import (
	"bufio"
	"iter"
	"net/http"

	"sigs.k8s.io/yaml"
)

func writeYAML(w http.ResponseWriter, code int, v any) error {
	text, err := yaml.Marshal(v)
	if err != nil {
		return err
	}
	startYAML(w, code)
	_, _ = w.Write(text) // the client is gone when this fails
	return nil
}

func startYAML(w http.ResponseWriter, code int) {
	w.Header().Set("Content-Type", mediaYAML)
	w.Header().Set("Cache-Control", "no-cache, private")
	w.WriteHeader(code)
}

// writeYAMLList encodes the items one by one, as writeList does.
func (c *call) writeYAMLList(w http.ResponseWriter, head any, items iter.Seq[Object]) error {
	text, err := yaml.Marshal(head)
	if err != nil {
		return err
	}
	startYAML(w, http.StatusOK)
	out := bufio.NewWriterSize(w, listBuffer)
	_, _ = out.Write(text)
	separator := "items:\n"
	for obj := range items {
		text, err := yaml.Marshal([]any{c.format.render(c, obj, false)})
		if err == nil {
			_, err = out.WriteString(separator + string(text))
		}
		if err != nil {
			panic(http.ErrAbortHandler) // as in writeList
		}
		separator = ""
	}
	if separator != "" {
		_, _ = out.WriteString("items: []\n")
	}
	_ = out.Flush() // the client is gone when this fails
	return nil
}
