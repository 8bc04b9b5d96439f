"""Write each page of docs/reference/ that differs from the code."""

from tools.pages.reference import FOLDER, PAGES

for name, page in PAGES.items():
    file, text = FOLDER / name, page()
    if not file.exists() or file.read_text() != text:
        file.write_text(text)
        print(f"written: docs/reference/{name}")
