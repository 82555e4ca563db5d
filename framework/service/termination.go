package service

import "time"

// ReservationMax is the longest reservation of a termination.
const ReservationMax = time.Hour
