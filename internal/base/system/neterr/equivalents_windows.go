package neterr

import (
	"syscall"

	"golang.org/x/sys/windows"
)

// equivalents has Winsock's codes, and those that an overlapped operation may end with.
var equivalents = map[syscall.Errno][]syscall.Errno{
	syscall.ECONNREFUSED:  {windows.WSAECONNREFUSED, windows.ERROR_CONNECTION_REFUSED},
	syscall.ECONNRESET:    {windows.WSAECONNRESET, windows.ERROR_NETNAME_DELETED},
	syscall.EPIPE:         {windows.WSAECONNABORTED, windows.WSAESHUTDOWN},
	syscall.EHOSTUNREACH:  {windows.WSAEHOSTUNREACH, windows.ERROR_HOST_UNREACHABLE},
	syscall.ENETUNREACH:   {windows.WSAENETUNREACH, windows.ERROR_NETWORK_UNREACHABLE},
	syscall.ETIMEDOUT:     {windows.WSAETIMEDOUT, windows.ERROR_SEM_TIMEOUT},
	syscall.EADDRINUSE:    {windows.WSAEADDRINUSE},
	syscall.EADDRNOTAVAIL: {windows.WSAEADDRNOTAVAIL},
}
