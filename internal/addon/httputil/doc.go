// Package httputil provides HTTP middleware that package web and the CLI share: CORS origins, Host
// checks, and decompression of request bodies.
package httputil
