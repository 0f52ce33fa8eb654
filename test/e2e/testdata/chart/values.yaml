level: info
hook: false
