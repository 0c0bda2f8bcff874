swagger: '2.0'
info: {title: T, version: '1'}
paths: {}
