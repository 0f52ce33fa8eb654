// Package start shortens the start of the command. Go initialises packages in the order of their paths, so this one is ready before
// kubectl's commands, which look up the translations of their help texts while they are initialised.
package start

import (
	"cmp"
	"os"
	goruntime "runtime"
	"runtime/debug"
	"strings"

	"k8s.io/kubectl/pkg/util/i18n"
)

func init() {
	delayFirstGC()
	if lang := cmp.Or(os.Getenv("LC_ALL"), os.Getenv("LC_MESSAGES"), os.Getenv("LANG")); isEnglish(lang) {
		_ = i18n.SetLoadTranslationsFunc(func() error { return nil }) // fails only after the first translation
	}
}

// isEnglish reports whether kubectl's translations for a locale equal the original texts. Loading them takes half of the startup time.
func isEnglish(locale string) bool {
	return !strings.Contains(locale, ".") || strings.HasPrefix(locale, "C.") || strings.HasPrefix(locale, "en_")
}

// delayFirstGC delays the first garbage collection until the heap has 32 MB. Most commands end before. Afterwards the usual rule holds.
func delayFirstGC() {
	percent := debug.SetGCPercent(800)
	goruntime.SetFinalizer(new([16]byte), func(*[16]byte) { debug.SetGCPercent(percent) }) // runs after the first collection
}
