package runtime

import "github.com/picketd/picket/runtime/internal/image"

// LookupError is the error of ResolveImage when no registry returned a digest. Match it with errors.As.
type LookupError = image.LookupError
