package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// clientTrusting returns an HTTPS client that trusts a CA.
func clientTrusting(t *testing.T, ca []byte) *http.Client {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		t.Fatal("the CA has no certificate")
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return &http.Client{Timeout: 5 * time.Minute, Transport: transport}
}

// TestThreeServices writes through one service and reads through the others.
func TestThreeServices(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	dir := t.TempDir()
	var nodes []string
	for i := range 3 {
		nodes = append(nodes, fmt.Sprintf("/unix%s/n%d.sock", dir, i))
	}

	ca := clustertest.NewAuthority(t)
	member := ca.Files(ca.Member([]string{"member", "127.0.0.1"}, time.Hour))
	member.MemberName = "member"
	client := clientTrusting(t, ca.PEM())

	done := make(chan error, len(nodes))
	var urls []string
	for i, address := range nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		urls = append(urls, "https://"+l.Addr().String()+"/kv/")
		o := skiff.Options{Dir: fmt.Sprintf("%s/%d", dir, i), TLS: member}
		o.Peers = append(append(o.Peers, nodes[:i]...), nodes[i+1:]...)
		go func() { done <- run(ctx, l, address, "", o) }()
	}
	defer func() {
		cancel()
		for range nodes {
			if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
		}
	}()

	db, err := skiff.Dial(ctx, nodes, skiff.DialOptions{TLS: member})
	require.NoError(t, err)
	defer db.Close()
	clustertest.GrantAllKeys(t, db)
	token, err := db.Cluster().NewToken(ctx, "app")
	require.NoError(t, err)

	response, err := client.Get(urls[0] + "begin")
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	if response.StatusCode != http.StatusUnauthorized {
		t.Errorf("without a token: got %s, want 401", response.Status)
	}

	// The tables follow the token's role too.
	require.NoError(t, db.Cluster().Grant(ctx, "reader", skiff.Rights{Read: clustertest.Prefixes("counters/")}))
	reader, err := db.Cluster().NewToken(ctx, "reader")
	require.NoError(t, err)
	counter := strings.Replace(urls[0], "/kv/", "/counters/visits", 1)
	for _, denied := range []string{"", reader} {
		expect(t, client, denied, http.MethodPost, counter, "", http.StatusForbidden, `{"error":"Forbidden","kind":"denied"}`+"\n")
	}
	expect(t, client, token, http.MethodPost, counter, "", http.StatusOK, "1\n")
	expect(t, client, reader, http.MethodGet, counter, "", http.StatusOK, "1\n")

	watch := func(i int) string { return strings.Replace(urls[i], "/kv/", "/watch?prefix=users/", 1) }
	expect(t, client, token, http.MethodPut, urls[0]+"begin", "", http.StatusNoContent, "")
	_, begin := follow(t, client, token, watch(0), "", 0)

	for i, url := range urls {
		key := fmt.Sprintf("users/%d", i)
		expect(t, client, token, http.MethodPut, url+key, "value of "+key, http.StatusNoContent, "")
		for _, other := range urls {
			expect(t, client, token, http.MethodGet, other+key, "", http.StatusOK, "value of "+key)
		}
	}
	expect(t, client, token, http.MethodGet, strings.TrimSuffix(urls[1], "/")+"?prefix=users/1", "", http.StatusOK,
		`{"key":"users/1","value":"value of users/1"}`+"\n")

	expect(t, client, token, http.MethodDelete, urls[2]+"users/1", "", http.StatusNoContent, "")
	expect(t, client, token, http.MethodGet, urls[0]+"users/1", "", http.StatusNotFound,
		`{"error":"there is no such key","kind":"not_found"}`+"\n")

	data, id := follow(t, client, token, watch(1), begin, 2)
	more, _ := follow(t, client, token, watch(2), id, 2)
	if want := "users/0 users/1 users/2 -users/1 "; data+more != want {
		t.Errorf("the events are %s, want %s", data+more, want)
	}
}

// follow reads events from a watch. It resumes after lastEvent, as a browser does when it
// reconnects, possibly to another service.
func follow(t *testing.T, client *http.Client, token, url, lastEvent string, events int) (data, id string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Last-Event-ID", lastEvent)
	request.Header.Set("Authorization", "Bearer "+token)
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	for lines := bufio.NewScanner(response.Body); events >= 0 && lines.Scan(); {
		switch name, value, _ := strings.Cut(lines.Text(), ": "); name {
		case "id":
			id = value
		case "data":
			var commit struct {
				Changes []struct {
					Key     string
					Deleted bool
				}
			}
			if err := json.Unmarshal([]byte(value), &commit); err != nil {
				t.Fatal(err)
			}
			for _, c := range commit.Changes {
				data += map[bool]string{true: "-"}[c.Deleted] + c.Key + " "
			}
		case "": // the end of an event
			events--
		}
	}
	return data, id
}

func expect(t *testing.T, client *http.Client, token, method, url, body string, wantCode int, wantBody string) {
	t.Helper()
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}

	request.Header.Set("Authorization", "Bearer "+token)
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	got, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != wantCode || string(got) != wantBody {
		t.Fatalf("%s %s: %s %q (%v), want %d %q", method, url, response.Status, got, err, wantCode, wantBody)
	}
}
