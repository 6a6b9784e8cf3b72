// Package sources splits address lists into node addresses and discovery sources, see package
// discover.
package sources

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Split returns the plain addresses in list, and a Discoverer that queries the discovery sources in
// list. The Discoverer is nil if list contains no sources.
func Split(list []string) (addresses []string, d skiff.Discoverer, err error) {
	var discoverers multiSource
	for _, item := range list {
		if !address.IsSource(item) {
			addresses = append(addresses, item)
			continue
		}
		source, err := discover.From(item)
		if err != nil {
			return nil, nil, err
		}
		discoverers = append(discoverers, source)
	}
	if len(discoverers) == 0 {
		return addresses, nil, nil
	}
	return addresses, &discoverers, nil
}

// Resolve returns the plain addresses in list, plus the addresses that its discovery sources find.
func Resolve(ctx context.Context, list []string) ([]string, error) {
	addresses, d, err := Split(list)
	if err != nil || d == nil {
		return addresses, err
	}
	more, err := d.Discover(ctx)
	if len(addresses) > 0 {
		err = nil // the plain addresses may be enough
	}
	return append(addresses, more...), err
}

// NeedsTLS returns the error for a client without TLS if list has an mDNS source, and nil otherwise.
func NeedsTLS(list []string) error {
	for _, item := range list {
		if strings.HasPrefix(item, "mdns:") && address.IsSource(item) {
			return fmt.Errorf("%s needs TLS: without it, any host in the local network can pose as that cluster", item)
		}
	}
	return nil
}

// multiSource combines several discovery sources. Its pointer type implements skiff.Discoverer, so
// that the interface value is comparable.
type multiSource []skiff.Discoverer

// Discover implements skiff.Discoverer. It queries all sources concurrently, and fails only if no
// source returns an address. It uses at most 90% of the time until the deadline, so that the caller
// can still use the other results if a source hangs.
func (m *multiSource) Discover(ctx context.Context) ([]string, error) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/10*9)
		defer cancel()
	}
	found := make([][]string, len(*m))
	errs := make([]error, len(*m))
	var queries sync.WaitGroup
	for i, d := range *m {
		queries.Go(func() { found[i], errs[i] = d.Discover(ctx) })
	}
	queries.Wait()
	addresses := slices.Concat(found...)
	slices.Sort(addresses)
	if len(addresses) > 0 {
		return slices.Compact(addresses), nil
	}
	return nil, errors.Join(errs...)
}

// CheckTLS passes the TLS configuration to each source that can check it, and returns the first
// error. Package skiff calls it; see [skiff.Discoverer].
func (m *multiSource) CheckTLS(t *skiff.TLS) error {
	for _, d := range *m {
		if c, ok := d.(interface{ CheckTLS(*skiff.TLS) error }); ok {
			if err := c.CheckTLS(t); err != nil {
				return err
			}
		}
	}
	return nil
}
