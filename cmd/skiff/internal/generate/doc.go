// Package generate provides generators for property tests.
package generate
