package manifest

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/text/typo"
)

// validateDefaults checks the ConfigMap with the fleet's defaults, whose keys and values are those of annotations.
func validateDefaults(cm *corev1.ConfigMap) (errs field.ErrorList) {
	if cm.Namespace != protect.Namespace || cm.Name != protect.ConfigMap {
		return nil
	}
	for _, name := range sortedKeys(cm.BinaryData) {
		errs = append(errs, field.Forbidden(field.NewPath("binaryData").Key(name), "a default is text: move it to data"))
	}
	for _, name := range sortedKeys(cm.Data) {
		path, value := field.NewPath("data").Key(name), strings.TrimSpace(cm.Data[name])
		key, known := protect.KeyOf(name)
		switch {
		case !known:
			errs = append(errs, field.Forbidden(path, explainUnknownDefault(name)))
		case value == "" || strings.Contains(value, "\n"):
			errs = append(errs, field.Invalid(path, value, "must be one line of text; for picket's own default, remove the key"))
		default:
			annotations := map[string]string{key: value}
			for _, err := range append(validateAnnotationValues(annotations, rolloutAnnotations, path), validateWaveAnnotations(annotations, path)...) {
				err.Field = path.String()
				errs = append(errs, err)
			}
		}
	}
	return errs
}

func explainUnknownDefault(name string) string {
	var names []string
	for _, key := range protect.Keys() {
		names = append(names, protect.Name(key))
	}
	if meant, isSimilar := typo.Nearest(protect.Name(name), names, 3); isSimilar {
		return fmt.Sprintf("is not a key of the fleet's defaults: did you mean %s?", meant)
	}
	return "is not a key of the fleet's defaults; the keys are " + strings.Join(names, ", ")
}
