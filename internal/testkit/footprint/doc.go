// Package footprint measures the memory, descriptors and disk space that processes take. It works only on Linux.
package footprint
