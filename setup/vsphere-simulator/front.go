// Requests below /test/ that inject faults:
//
//	/test/expire       invalidates all sessions
//	/test/down         closes every request without a response, until /test/up
//	/test/calls        returns and clears the log of SOAP calls: one "METHOD OBJECT" per line
//	/test/cut?reads=N  closes the next N datastore reads halfway
//	/test/hold?call=M  carries out the next call of method M, or with "read" the next datastore read,
//	                   but withholds its response until /test/release; skip=N lets N pass first
//	/test/held         returns whether that call has arrived
//	/test/sent         returns and clears the number of bytes that datastore reads have sent
//
// A read of only the first byte of a file is a probe, and is not cut, held or counted.

package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

var callPattern = regexp.MustCompile(`Body>\s*<(\w+)[^>]*>\s*<_this[^>]*>([^<]*)`)

// soapCall returns the method, the object and the body of a SOAP request, and leaves it readable.
func soapCall(r *http.Request) (method, object string, body []byte) {
	if r.Method != http.MethodPost || r.URL.Path != "/sdk" {
		return "", "", nil
	}
	body, _ = io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	if found := callPattern.FindSubmatch(body); found != nil {
		return string(found[1]), string(found[2]), body
	}
	return "", "", body
}

func isRead(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/folder/")
}

func isProbe(r *http.Request) bool {
	return r.Header.Get("Range") == "bytes=0-0"
}

func number(r *http.Request, name string) int64 {
	value, _ := strconv.ParseInt(r.URL.Query().Get(name), 10, 64)
	return value
}

type front struct {
	sync.Mutex
	next     http.Handler
	down     bool
	expired  map[string]bool // by session cookie
	calls    []string
	cuts     int64
	holdCall string
	holdSkip int64
	release  chan struct{} // set while a call is held
	sent     int64
}

// fate says what happens to one request.
type fate struct {
	cut     bool
	release chan struct{}
}

type counter struct {
	http.ResponseWriter
	sent *int64
}

func (c counter) Write(data []byte) (int, error) {
	atomic.AddInt64(c.sent, int64(len(data)))
	return c.ResponseWriter.Write(data)
}

func (f *front) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if f.control(w, r) {
		return
	}
	fate := f.admit(r)
	if isRead(r) {
		if r.Header.Get("Cookie") == "" {
			http.Error(w, "no session", http.StatusUnauthorized)
			return
		}
		if !isProbe(r) {
			w = counter{w, &f.sent}
		}
	}
	isOld := strings.HasSuffix(r.Header.Get("SOAPAction"), "/6.5")
	if !isOld && !fate.cut && fate.release == nil {
		f.next.ServeHTTP(w, r)
		return
	}
	recorded := httptest.NewRecorder()
	f.next.ServeHTTP(recorded, r)
	body := recorded.Body.Bytes()
	if isOld {
		// A server describes a device only with the classes of the request's API version.
		body = bytes.ReplaceAll(body, []byte(`"VirtualTPM"`), []byte(`"VirtualDevice"`))
	}
	if fate.release != nil {
		<-fate.release
	}
	for name, values := range recorded.Header() {
		w.Header()[name] = values
	}
	w.WriteHeader(recorded.Code)
	if fate.cut {
		_, _ = w.Write(body[:len(body)/2])
		panic(http.ErrAbortHandler)
	}
	_, _ = w.Write(body)
}

// control serves the requests that are listed above.
func (f *front) control(w http.ResponseWriter, r *http.Request) bool {
	f.Lock()
	defer f.Unlock()
	switch r.URL.Path {
	case "/test/expire":
		for cookie := range f.expired {
			f.expired[cookie] = true
		}
	case "/test/down", "/test/up":
		f.down = r.URL.Path == "/test/down"
	case "/test/calls":
		fmt.Fprint(w, strings.Join(f.calls, "\n"))
		f.calls = nil
	case "/test/cut":
		f.cuts = number(r, "reads")
	case "/test/hold":
		f.holdCall, f.holdSkip = r.URL.Query().Get("call"), number(r, "skip")
	case "/test/held":
		fmt.Fprint(w, f.release != nil)
	case "/test/release":
		if f.release != nil {
			close(f.release)
		}
		f.holdCall, f.release = "", nil
	case "/test/sent":
		fmt.Fprint(w, atomic.SwapInt64(&f.sent, 0))
	default:
		return false
	}
	return true
}

func (f *front) admit(r *http.Request) (result fate) {
	if strings.HasPrefix(r.URL.Path, "/test/") {
		return result
	}
	call, object, _ := soapCall(r)
	f.Lock()
	defer f.Unlock()
	if f.down {
		panic(http.ErrAbortHandler)
	}
	if cookie := r.Header.Get("Cookie"); f.expired[cookie] {
		r.Header.Del("Cookie")
	} else {
		f.expired[cookie] = false
	}
	if call != "" {
		f.calls = append(f.calls, call+" "+object)
	} else if isRead(r) && !isProbe(r) {
		call = "read"
		result.cut = f.cuts > 0
		f.cuts--
	}
	if call != "" && call == f.holdCall {
		if f.holdSkip--; f.holdSkip < 0 {
			f.holdCall, f.release = "", make(chan struct{})
			result.release = f.release
		}
	}
	return result
}
