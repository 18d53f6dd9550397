"""Opens the pages in a folder in headless Chromium, measures them, and saves a screenshot beside each.

    python3 tests/pages/check.py target/pages
"""

import html
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

MEASURE = (Path(__file__).parent / "measure.js").read_text()
WIDTHS = (1400, 1280, 600)


def chromium(profile, width, *arguments):
    offline = ["--disable-background-networking", "--disable-component-update", "--host-resolver-rules=MAP * ~NOTFOUND"]
    window = [f"--user-data-dir={profile}", f"--window-size={width},1400", "--hide-scrollbars"]
    command = ["chromium", "--headless", "--no-sandbox", "--disable-gpu", *offline, *window, *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=120).stdout


def faults_of(page, width):
    with tempfile.TemporaryDirectory() as folder:
        # The policy of a page forbids the script that measures it.
        text = re.sub(r'<meta http-equiv="Content-Security-Policy"[^>]*>', "", page.read_text())
        copy = Path(folder) / page.name
        copy.write_text(text.replace("</body>", f"<script>{MEASURE}</script></body>"))
        dom = chromium(folder, width, "--dump-dom", copy.as_uri())
        if width == WIDTHS[0]:
            chromium(folder, width, f"--screenshot={page.with_suffix('.png')}", page.as_uri())
    found = re.search(r"<title>(\[.*\])</title>", dom, re.DOTALL)
    return json.loads(html.unescape(found[1])) if found else ["it was not measured"]


def main():
    pages = sorted(Path(sys.argv[1]).resolve().glob("*.html"))
    faults = [
        f"{page.name} at {width} pixels: {fault}"
        for page in pages
        for width in WIDTHS
        for fault in faults_of(page, width)[:5]
    ]
    print(*faults, f"{len(pages)} pages, {len(faults)} faults", sep="\n")
    return 1 if faults or not pages else 0


if __name__ == "__main__":
    sys.exit(main())
