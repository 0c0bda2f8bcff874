// The fingerprint of a body that earlier code has read, as a CSRF check does. If that body did not
// count, another request with the same key would get the response of this one.

package idempotency

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
)

// coverParsedForm writes what net/http has kept of the body.
func coverParsedForm(r *http.Request, covered io.Writer) error {
	// MultipartReader keeps nothing, and leaves an empty MultipartForm.
	if upload := r.MultipartForm; upload != nil && len(upload.Value)+len(upload.File) > 0 {
		return coverParsedUpload(upload, covered)
	}
	if r.MultipartForm != nil || r.ContentLength > 0 && len(r.PostForm) == 0 {
		return errors.New("earlier code has read the body; let that code restore it with " +
			"r.Body = io.NopCloser(bytes.NewReader(body)), or move that code behind AtMostOnce")
	}
	_, err := io.WriteString(covered, r.PostForm.Encode())
	return err
}

func coverParsedUpload(upload *multipart.Form, covered io.Writer) error {
	files := url.Values{}
	for name, headers := range upload.File {
		for _, header := range headers {
			sum, err := hashOfFile(header)
			if err != nil {
				return fmt.Errorf("a file of the parsed upload could not be read: %w", err)
			}
			files.Add(name, fmt.Sprintf("%x %s", sum, header.Filename))
		}
	}
	_, err := fmt.Fprintf(covered, "%s\n%s", url.Values(upload.Value).Encode(), files.Encode())
	return err
}

func hashOfFile(header *multipart.FileHeader) ([]byte, error) {
	file, err := header.Open()
	if err != nil {
		return nil, err
	}
	defer file.Close()
	hash := sha256.New()
	_, err = io.Copy(hash, file)
	return hash.Sum(nil), err
}

// mayHaveLostBody is true for a body of unknown length that was either empty or read earlier.
func mayHaveLostBody(r *http.Request, body *requestBody) bool {
	return body.size == 0 && r.ContentLength < 0 && len(r.PostForm) == 0 && r.MultipartForm == nil
}
