package exactjson

var DecodeInChunks = decodeInChunks

const PartLenMin = partLenMin
