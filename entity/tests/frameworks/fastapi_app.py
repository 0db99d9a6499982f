from fastapi import FastAPI, Request
from meshnode import AsyncClient, CallError

app = FastAPI()
client = AsyncClient()


@app.get("/")
async def index(request: Request):
    user = client.with_token(request.cookies.get("token"))
    try:
        return f"[{await user.call('profile.Who', 'k')}]"
    except CallError as error:
        return f"[{error.status}]"
