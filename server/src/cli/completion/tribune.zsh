#compdef tribune
# Completes the commands and flags of tribune in zsh.
_tribune() {
    local -a found
    found=(${(f)"$($words[1] completion -suggest -- "${(@)words[2,CURRENT]}" 2> /dev/null)"})
    found=("${(@)found/$'\t'/:}")
    if (( $#found )); then
        _describe tribune found
    else
        compset -P '-*='
        _files
    fi
}
if [[ $funcstack[1] == _tribune ]]; then _tribune; else compdef _tribune tribune; fi
