package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

// Backups exports and restores the stored objects with their history.
type Backups interface {
	// Backup returns all objects.
	Backup(ctx context.Context) (backup.File, error)
	// Restore writes objects in one transaction and returns the result for each.
	Restore(ctx context.Context, objects []backup.Object, o backup.Options) ([]backup.Result, error)
}

// serveBackup downloads a backup (GET) or restores objects (POST).
func (s *Server) serveBackup(w http.ResponseWriter, c *call) error {
	release, err := s.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	if c.Method == http.MethodPost {
		return s.restoreBackup(w, c)
	}
	file, err := s.backups.Backup(c.Context())
	if err != nil {
		return err
	}
	return sendBackup(w, file)
}

// sendBackup encodes the objects one by one, so that a large backup is never in memory twice.
func sendBackup(w http.ResponseWriter, file backup.File) error {
	objects := file.Objects
	file.Objects = []backup.Object{}
	empty, err := json.Marshal(file)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", response.MediaJSON)
	w.WriteHeader(http.StatusOK)
	out := bufio.NewWriterSize(w, listBuffer)
	const end = "]}" // closes the objects, which are the last field
	_, _ = out.Write(bytes.TrimSuffix(empty, []byte(end)))
	encoder := json.NewEncoder(out)
	for i, o := range objects {
		if i > 0 {
			_ = out.WriteByte(',')
		}
		if err := encoder.Encode(o); err != nil {
			panic(http.ErrAbortHandler) // aborts the connection: a partial backup must not look complete
		}
	}
	_, _ = out.WriteString(end + "\n")
	_ = out.Flush() // the client is gone when this fails
	return nil
}

func (s *Server) restoreBackup(w http.ResponseWriter, c *call) error {
	if _, err := c.createOptions(); err != nil {
		return err
	}
	body, err := c.readBodyWithLimits(w, decodelimit.Collection)
	if err != nil {
		return err
	}
	var objects []backup.Object
	if err := json.Unmarshal(body, &objects); err != nil {
		return apierrors.NewBadRequest("the request body is not a list of backup objects: " + err.Error())
	}
	results, err := s.backups.Restore(c.Context(), objects, backup.Options{
		Replace: c.URL.Query().Get("replace") == "true", IgnoreQuota: c.URL.Query().Get("ignoreQuota") == "true",
		DryRun: c.dryRun, Author: c.user.realUser().name,
	})
	if err != nil {
		return err
	}
	response.JSON(w, http.StatusOK, results)
	return nil
}
